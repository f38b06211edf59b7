#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::sync::Mutex;
use std::sync::atomic::AtomicU32;

use proptest::prelude::*;
use tokio::time::sleep;

use super::*;

/// A Lease in memory with the API server's rule for versions. It can be out of reach.
#[derive(Clone, Default)]
struct Store {
    lease: Arc<Mutex<Option<Lease>>>,
    version: Arc<AtomicU32>,
    down: Arc<AtomicBool>,
    /// How many milliseconds each request takes, beside the usual 5.
    slow: Arc<AtomicU32>,
    /// A Lease of the shortest duration is written, but the answer is lost.
    loses_answer_if_short: Arc<AtomicBool>,
}

impl Leases for Store {
    async fn get(&self) -> Result<Option<Lease>, Refusal> {
        self.reach().await?;
        Ok(self.lease.lock().unwrap().clone())
    }

    async fn put(&self, mut lease: Lease) -> Result<Lease, Refusal> {
        self.reach().await?;
        let mut stored = self.lease.lock().unwrap();
        let version = |lease: &Option<Lease>| lease.as_ref()?.metadata.resource_version.clone();
        if lease.metadata.resource_version != version(&stored) {
            let said = "changed".to_owned();
            return Err(Refusal::Conflict { said });
        }
        let next = self.version.fetch_add(1, Ordering::Relaxed);
        lease.metadata.resource_version = Some(next.to_string());
        *stored = Some(lease.clone());
        let lasts = lease.spec.as_ref().unwrap().lease_duration_seconds;
        if lasts == Some(5) && self.loses_answer_if_short.load(Ordering::Relaxed) {
            let why = "lost".to_owned();
            return Err(Refusal::Unanswered { why });
        }
        Ok(lease)
    }
}

impl Store {
    async fn reach(&self) -> Result<(), Refusal> {
        let slow = self.slow.load(Ordering::Relaxed);
        sleep(Duration::from_millis(5 + u64::from(slow))).await;
        if self.down.load(Ordering::Relaxed) {
            Err(Refusal::Busy { said: "no".into() })
        } else {
            Ok(())
        }
    }

    fn holder(&self) -> Option<String> {
        let lease = self.lease.lock().unwrap().clone()?;
        lease.spec?.holder_identity
    }
}

fn candidate(store: &Store, me: &str) -> Candidate<Store> {
    Candidate::new(store.clone(), me.to_owned())
}

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

#[tokio::test(start_paused = true)]
async fn a_controller_that_ends_well_is_replaced_within_a_second_and_a_dead_one_when_its_lease_is_over()
 {
    let store = Store::default();
    let mut a = candidate(&store, "a");
    let term = a.elected().await;
    assert!(term.is_on());
    let mut b = candidate(&store, "b");
    assert!(tokio::time::timeout(secs(1), b.elected()).await.is_err());
    a.resign().await;
    assert_eq!(store.holder(), None);
    let began = Instant::now();
    b.elected().await;
    assert!(began.elapsed() <= RENEW_INTERVAL + secs(1) / 10);
    // `b` dies.
    let began = Instant::now();
    let mut c = candidate(&store, "c");
    c.elected().await;
    let took = began.elapsed();
    assert!(
        (LEASE_DURATION - POLL_INTERVAL..LEASE_DURATION).contains(&took),
        "{took:?}"
    );
    let transitions = store.lease.lock().unwrap().clone().unwrap().spec.unwrap();
    assert_eq!(transitions.lease_transitions, Some(3));
}

#[tokio::test(start_paused = true)]
async fn whenever_the_holder_dies_another_takes_over_within_the_duration_of_its_lease() {
    for (lasts, dies) in [5, 15]
        .into_iter()
        .flat_map(|s| (0..20).map(move |n| (secs(s), n)))
    {
        let store = Store::default();
        let mut a = candidate(&store, "a").lasting(lasts);
        let term = a.elected().await;
        let mut b = candidate(&store, "b");
        let successor = tokio::spawn(async move { b.elected().await });
        let lives = secs(3) + Duration::from_millis(53) * dies;
        assert!(timeout(lives, a.serve(&term)).await.is_err());
        let died = Instant::now();
        successor.await.unwrap();
        // Each of its last three requests takes 5 ms.
        let took = died.elapsed() - Duration::from_millis(20);
        assert!(took <= lasts, "{took:?}");
        assert!(term.end() + SAFETY_MARGIN - POLL_INTERVAL <= Instant::now());
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_stays_while_it_renews_and_stops_before_another_may_begin() {
    let store = Store::default();
    let mut a = candidate(&store, "a");
    let term = a.elected().await;
    assert!(
        tokio::time::timeout(secs(60), a.serve(&term))
            .await
            .is_err()
    );
    assert!(term.is_on());
    store.down.store(true, Ordering::Relaxed);
    let began = Instant::now();
    a.serve(&term).await;
    assert!(!term.is_on());
    assert!(
        began.elapsed() <= LEASE_DURATION - SAFETY_MARGIN,
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn a_slow_api_server_does_not_keep_a_controller_from_its_work() {
    for (lasts, takes) in [(5, 1000), (5, 1700), (5, 2000), (5, 6000), (60, 20_000)] {
        let store = Store::default();
        store.slow.store(takes, Ordering::Relaxed);
        let mut a = candidate(&store, "a").lasting(secs(lasts));
        let term = timeout(secs(60), a.elected()).await;
        let term = term.unwrap_or_else(|_| panic!("nobody leads at {takes} ms"));
        let mut b = candidate(&store, "b");
        let rival = tokio::spawn(async move { b.elected().await });
        let serves = timeout(secs(1000), a.serve(&term)).await;
        assert!(serves.is_err() && !rival.is_finished(), "{takes} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_is_short_again_when_the_api_server_is_fast_and_the_term_is_never_longer() {
    let store = Store::default();
    let lasts = || {
        let lease = store.lease.lock().unwrap().clone().unwrap();
        lease.spec.unwrap().lease_duration_seconds.unwrap()
    };
    store.slow.store(2000, Ordering::Relaxed);
    let mut a = candidate(&store, "a");
    let term = a.elected().await;
    assert_eq!(lasts(), 15);
    store.slow.store(0, Ordering::Relaxed);
    store.loses_answer_if_short.store(true, Ordering::Relaxed);
    let shortened = async {
        while lasts() != 5 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = a.serve(&term) => panic!("the term ended"),
        shortened = timeout(secs(600), shortened) => shortened.unwrap(),
    }
    assert!(term.end() <= Instant::now() + LEASE_DURATION - SAFETY_MARGIN);
}

#[tokio::test(start_paused = true)]
async fn a_term_that_is_over_never_begins_again() {
    let term = Term::until(Instant::now() + secs(1));
    sleep(secs(2)).await;
    term.extend(Instant::now() + secs(1));
    assert!(!term.is_on());
}

#[tokio::test(start_paused = true)]
async fn who_lost_the_lease_to_another_stops_at_once() {
    let store = Store::default();
    let mut a = candidate(&store, "a");
    let term = a.elected().await;
    *store.lease.lock().unwrap() = None;
    let mut b = candidate(&store, "b");
    b.elected().await;
    let began = Instant::now();
    a.serve(&term).await;
    assert!(!term.is_on() && began.elapsed() <= RENEW_INTERVAL * 2);
    assert_eq!(store.holder(), Some("b".to_owned()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Three controllers that live, sleep and die at random, and an API server that comes, goes and is slow: never do two have a term at the
    /// same time.
    #[test]
    fn at_most_one_controller_is_in_charge(
        faults in prop::collection::vec((0..3_usize, 0..5_u8, 100..9000_u64), 1..20),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let worst = runtime.block_on(async {
            let store = Store::default();
            let terms: Arc<Mutex<Vec<Option<Term>>>> = Arc::new(Mutex::new(vec![None; 3]));
            let begin = |who: usize, life: u32| {
                let (mut me, terms) = (candidate(&store, &format!("{who}-{life}")), Arc::clone(&terms));
                tokio::spawn(async move {
                    loop {
                        let term = me.elected().await;
                        terms.lock().unwrap()[who] = Some(term.clone());
                        me.serve(&term).await;
                    }
                })
            };
            let mut tasks: Vec<_> = (0..3).map(|who| begin(who, 0)).collect();
            let mut worst = 0;
            for (life, (who, fault, pause)) in (1..).zip(faults) {
                match fault {
                    0 => {
                        tasks[who].abort();
                        tasks[who] = begin(who, life);
                    }
                    1 => store.down.store(true, Ordering::Relaxed),
                    2 => store.slow.store(2500, Ordering::Relaxed),
                    3 => store.slow.store(0, Ordering::Relaxed),
                    _ => store.down.store(false, Ordering::Relaxed),
                }
                for _ in 0..pause / 50 {
                    sleep(Duration::from_millis(50)).await;
                    let terms = terms.lock().unwrap();
                    let on = terms.iter().flatten().filter(|term| term.is_on()).count();
                    worst = worst.max(on);
                }
            }
            worst
        });
        prop_assert!(worst <= 1);
    }
}
