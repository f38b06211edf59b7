//! One nftables table in a fake kernel, which tests can flush, reload and make refuse requests.
#![allow(clippy::unwrap_used)]

use std::sync::{Arc, Mutex};

use nix::errno::Errno;

use crate::linux::Op;
use crate::linux::netlink::Channel;
use crate::linux::netlink::faulty::{Fault, Faults, FaultySocket};
use crate::linux::nft::fake::FakeTables;
use crate::linux::nft::rule::Table;
use crate::linux::nft::{Elements, Nft};

pub(crate) struct FakeTable {
    table: Table,
    kernel: Arc<Mutex<FakeTables>>,
    faults: Arc<Mutex<Faults>>,
}

impl FakeTable {
    pub(crate) fn new(table: Table) -> Self {
        Self {
            table,
            kernel: Arc::default(),
            faults: Arc::default(),
        }
    }

    pub(crate) fn client(&self) -> Nft<FaultySocket> {
        let socket = FaultySocket::new(self.kernel.clone(), self.faults.clone());
        Nft::over(Channel::new(socket, "test"), self.table.clone())
    }

    pub(crate) async fn elements(&self) -> Elements {
        self.client().read().await.unwrap().0
    }

    pub(crate) async fn delete_an_element(&self, set: &'static str) {
        let element = self.elements().await[set].first().unwrap().clone();
        self.client()
            .apply_all(&[Op::DelElement(set, element)])
            .await
            .unwrap();
    }

    pub(crate) fn save(&self) -> FakeTables {
        self.kernel.lock().unwrap().clone()
    }

    pub(crate) fn reload(&self, saved: &FakeTables) {
        self.kernel.lock().unwrap().reload(saved);
    }

    /// Refuses all requests, or accepts them again.
    pub(crate) fn set_refusing(&self, is_refusing: bool) {
        let mut faults = self.faults.lock().unwrap();
        let refusals = (faults.count..).map(|at| (at, Fault::Refused(Errno::EPERM)));
        faults.script = refusals.take(if is_refusing { 1000 } else { 0 }).collect();
    }

    /// How many datagrams the kernel has sent.
    pub(crate) fn answers(&self) -> usize {
        self.faults.lock().unwrap().count
    }
}
