//! Simulates a few clusters. Unlike `seeds.rs`, this is fast enough without optimisation.

use dunlin_simulator::Plan;

#[test]
fn first_seeds_pass() {
    std::thread::scope(|scope| {
        for seed in 0..4 {
            scope.spawn(move || {
                let violations = Plan::new(seed).run().violations;
                let violations: Vec<_> = violations.iter().map(ToString::to_string).collect();
                assert!(violations.is_empty(), "seed {seed}: {violations:#?}");
            });
        }
    });
}
