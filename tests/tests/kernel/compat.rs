//! Released kernel interfaces that the agent does not use.

use ferrolb_proxy::datapath::elements::vip;
use ferrolb_proxy::kernel::nat::LinuxNatKernel;
use ferrolb_proxy::kernel::real::LinuxConfig;
use ferrolb_proxy::kernel::table::table;
use ferrolb_proxy::kernel::{Damage, Kernel, NatKernel, Op};
use ferrolb_tests::datapath::Datapath;
use ferrolb_tests::need;
use ferrolb_tests::need::Need;
use ferrolb_tests::netns::Netns;
use ferrolb_tests::paths::TempDir;

#[test]
fn nftables_only_the_released_nat_kernel_programs_and_cleans_up() {
    need!(
        "nftables_only_the_released_nat_kernel_programs_and_cleans_up",
        Need::Root,
        Need::Only(Datapath::Nftables)
    );
    let state = TempDir::new("nat-kernel");
    let config = LinuxConfig::new(state.path().to_owned(), 1..=2, table());
    Netns::new("nat-kernel").run(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(async {
            let mut kernel = LinuxNatKernel::new(config).await.unwrap();
            kernel.prepare().await.unwrap();
            let address = [10, 96, 0, 1].into();
            let (set, element) = vip(address);
            for op in [Op::AddElement(set, element), Op::AddAddress(address)] {
                assert!(!kernel.has(&op).await.unwrap());
                assert!(kernel.apply(std::slice::from_ref(&op)).await.is_empty());
                assert!(kernel.has(&op).await.unwrap());
            }
            assert!(kernel.cleanup().await.is_empty());
            assert!(kernel.read().await.unwrap().is_empty());
            assert_eq!(kernel.damage(None).await.unwrap(), Some(Damage::Ground));
        });
    });
}
