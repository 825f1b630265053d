//! Interface between a run and the users of one feature.

use dunlin_catalog::Catalog;

use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::Violation;

/// Clients or operators that use one feature, with the checks for its guarantees.
pub trait Workload {
    /// Adds the feature's objects to the backup that the first machine restores.
    fn add_to_backup(&mut self, _catalog: &mut Catalog, _world: &World, _rng: &mut Rng) {}

    /// Sometimes starts new work while the first nodes join the cluster.
    fn act_while_joining(&mut self, _world: &mut World, _rng: &mut Rng) {}

    /// Sometimes starts new work. Not called once the cluster has to recover.
    fn random_action(&mut self, world: &mut World, rng: &mut Rng);

    /// Connects the clients that are offline.
    fn reconnect(&mut self, _world: &World, _rng: &mut Rng) {}

    /// Continues the started work. Returns whether any packets were sent or received.
    fn poll(&mut self, world: &mut World, rng: &mut Rng) -> Result<bool, Violation>;

    /// Returns what is still missing after all faults were repaired.
    fn reason_not_yet_recovered(&self, world: &World) -> Option<String>;

    /// Checks the result after the cluster has recovered.
    fn check(&mut self, _world: &World) -> Result<(), Violation> {
        Ok(())
    }
}
