//! An operator who adds and deletes users and rules through random nodes, and remembers what was acknowledged.

use std::sync::Arc;
use std::task::Poll;

use dunlin_catalog::edit::{Edit, EditError, RuleRemoval};
use dunlin_catalog::files::{CatalogFiles, LOG, Selection};
use dunlin_catalog::rules::RuleRecord;
use dunlin_catalog::{Catalog, CommitError};

use crate::features::PASSWORD_HASH;
use crate::process::Response;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

/// Filter for the topics that all users may read, except for those that a rule denies.
pub const GUARDED_FILTER: &str = "$guarded/#";

/// Maximum number of changes that wait for their response.
const MAX_REQUESTS: usize = 3;
/// Number of users, and of rules, from which the operator only deletes them. Imported users don't count.
const MAX_OBJECTS: usize = 3;
/// Sizes of imports. All make a node use `access.log`, and the largest needs several entries of the metadata log.
const IMPORT_SIZES: [usize; 3] = [100, 100, 1_200];
const MAX_IMPORTS: usize = 2;

/// Kind of an [`Object`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    User,
    /// Rule that denies one topic to all users.
    Rule,
    /// This number of users, which never log in.
    Import(usize),
}

/// Something that the operator has tried to create. Its name is never used again.
#[derive(Clone, Copy, Debug)]
pub struct Object {
    pub kind: ObjectKind,
    pub number: usize,
    /// Version with which the creation was acknowledged.
    pub created: Option<u64>,
    /// Whether the response to the creation has said that nothing was changed.
    is_refused: bool,
    pub is_deletion_requested: bool,
    /// Version with which the deletion was acknowledged.
    pub deleted: Option<u64>,
}

/// Change that waits for its response, which is the new version. `None` means that the node has found the change invalid.
struct Request {
    object: usize,
    is_deletion: bool,
    response: Response<Option<Result<u64, CommitError>>>,
}

#[derive(Default)]
pub struct Operator {
    /// All objects, by their number.
    pub objects: Vec<Object>,
    requests: Vec<Request>,
}

impl Object {
    /// Returns the name of the user, or the topic of the rule.
    pub fn name(&self) -> String {
        match self.kind {
            ObjectKind::User => format!("user-{}", self.number),
            ObjectKind::Rule => format!("$guarded/{}", self.number),
            ObjectKind::Import(_) => format!("imported-{}", self.number),
        }
    }

    /// Returns whether the object has to exist.
    pub fn is_promised(&self) -> bool {
        self.created.is_some() && !self.is_deletion_requested
    }

    fn create(&self, next: &mut Catalog) -> Result<(), EditError> {
        let create_user = |name| Edit::CreateUser {
            name,
            hash: PASSWORD_HASH.into(),
            profile: Default::default(),
            now_ms: 0,
        };
        match self.kind {
            ObjectKind::User => create_user(self.name()).apply_to(next),
            ObjectKind::Rule => {
                if next.rule_count() == 0 {
                    Edit::CreateRule(rule_for_all("read", GUARDED_FILTER.into())).apply_to(next)?;
                }
                Edit::CreateRule(rule_for_all("deny", self.name())).apply_to(next)
            }
            ObjectKind::Import(count) => {
                let names = (0..count).map(|index| format!("{}-{index}", self.name()));
                let import = Edit::ImportUsers {
                    users: names
                        .map(|name| (name, Some(PASSWORD_HASH.into())))
                        .collect(),
                    profiles: Default::default(),
                    may_replace: false,
                    keep_old: None,
                    superusers: Default::default(),
                    now_ms: 0,
                };
                import.apply_to(next)
            }
        }
    }

    fn delete(&self, next: &mut Catalog) -> Result<(), EditError> {
        if self.kind == ObjectKind::Rule {
            // No rule has the ID 0.
            return Edit::DeleteRule(self.rule_id(next).unwrap_or(0)).apply_to(next);
        }
        let rules = RuleRemoval {
            users: [self.name()].into(),
            tenant: None,
            needs_a_rule: true,
        };
        Edit::DeleteUser {
            name: self.name(),
            rules,
        }
        .apply_to(next)
    }

    fn rule_id(&self, catalog: &Catalog) -> Option<u32> {
        let topic = self.name();
        let mut rules = catalog.rules().into_iter();
        rules
            .find(|(_, rule)| rule.topic == topic)
            .map(|(id, _)| id)
    }

    /// Returns whether a catalog has the object, or `None` if it has only a part.
    fn is_in(&self, catalog: &Catalog) -> Option<bool> {
        match self.kind {
            ObjectKind::User => Some(catalog.has_user(&self.name())),
            ObjectKind::Rule => Some(self.rule_id(catalog).is_some()),
            ObjectKind::Import(count) => {
                let prefix = format!("{}-", self.name());
                let found = catalog
                    .user_names()
                    .filter(|name| name.starts_with(&prefix))
                    .count();
                (found == 0 || found == count).then_some(found > 0)
            }
        }
    }
}

impl Operator {
    /// Adds a user and a rule to a backup, and sometimes so many users that its import has several parts.
    pub fn add_to_backup(&mut self, catalog: &mut Catalog, rng: &mut Rng) {
        let mut kinds = vec![ObjectKind::User, ObjectKind::Rule];
        if rng.one_in(4) {
            kinds.push(ObjectKind::Import(rng.pick(&IMPORT_SIZES)));
        }
        for kind in kinds {
            let number = self.add(kind);
            let object = &mut self.objects[number];
            object.create(catalog).expect("the name is new");
            object.created = Some(catalog.version);
        }
    }

    /// Sends a random change to a random node.
    pub fn request_change(&mut self, world: &World, rng: &mut Rng) {
        let node = rng.below(world.max_members as u64) as usize;
        let process = world.cluster.nodes[node].running();
        let Some(process) = process.filter(|process| process.is_listening()) else {
            return;
        };
        if self.requests.len() >= MAX_REQUESTS {
            return;
        }
        let number = self.choose_object(rng);
        let object = &mut self.objects[number];
        let is_deletion = object.created.is_some();
        object.is_deletion_requested = is_deletion;
        let object = *object;
        world
            .cluster
            .log(|| format!("operator changes {object:?} through node {node}"));
        let catalog = process.catalog().clone();
        let prepare = move |base: &Catalog| {
            let mut next = base.next();
            let applied = if is_deletion {
                object.delete(&mut next)
            } else {
                object.create(&mut next)
            };
            applied.map(|()| next)
        };
        let response = process.request(async move {
            let (base, outcome) = catalog.change(None, prepare).await.ok()?;
            Some(outcome.map(|()| base.version + 1))
        });
        self.requests.push(Request {
            object: number,
            is_deletion,
            response,
        });
    }

    /// Records the responses that have arrived.
    pub fn poll(&mut self, world: &mut World) {
        self.requests.retain(|request| {
            let Poll::Ready(response) = request.response.poll() else {
                return true;
            };
            let response = response.flatten();
            let object = &mut self.objects[request.object];
            world
                .cluster
                .log(|| format!("response for {}: {response:?}", object.name()));
            let counts = &mut world.checker.counts;
            match response {
                Some(Ok(version)) => {
                    counts.add("catalog changes acknowledged");
                    if object.kind == ObjectKind::Import(IMPORT_SIZES[2]) {
                        counts.add("catalog changes with several parts");
                    }
                    if request.is_deletion {
                        object.deleted = Some(version);
                    } else {
                        object.created = Some(version);
                    }
                    world.cluster.environment.acknowledge_version(version);
                }
                None | Some(Err(CommitError::Unconfirmed)) => {
                    counts.add("catalog changes without a result")
                }
                Some(Err(_)) => {
                    counts.add("catalog changes refused");
                    object.is_refused = !request.is_deletion;
                }
            }
            if world.cluster.machines[0]
                .machine
                .data
                .borrow()
                .catalog
                .content(LOG)
                .is_some()
            {
                counts.add("catalog changes with access.log");
            }
            false
        });
    }

    /// Returns which process or disk lacks the catalog of the cluster.
    pub fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        if !self.requests.is_empty() {
            return Some("a change of the catalog has no response".into());
        }
        let logged = logged_catalog(world);
        for (index, node) in world.cluster.nodes.iter().enumerate() {
            let Some(process) = node.running().filter(|process| process.may_serve()) else {
                continue;
            };
            if process.catalog().current() != logged {
                return Some(format!("node {index} has another catalog than the cluster"));
            }
        }
        let machines = &world.cluster.machines[..world.max_members];
        for (index, slot) in machines.iter().enumerate() {
            let disk = slot.machine.data.borrow().catalog.clone();
            match CatalogFiles::new(Arc::new(disk)).read(Selection::All) {
                Ok(stored) if stored == logged => {}
                Ok(stored) => {
                    return Some(format!(
                        "machine {index} has stored another catalog, with version {}",
                        stored.version
                    ));
                }
                Err(error) => {
                    return Some(format!(
                        "the catalog of machine {index} is unreadable: {error}"
                    ));
                }
            }
        }
        None
    }

    /// Checks that the catalog has each acknowledged change, no refused one, and no part of any.
    pub fn check(&self, world: &World) -> Result<(), Violation> {
        let logged = logged_catalog(world);
        for object in &self.objects {
            let is_right = match object.is_in(&logged) {
                Some(true) => !object.is_refused && object.deleted.is_none(),
                Some(false) => !object.is_promised(),
                None => false,
            };
            if !is_right {
                let description = format!(
                    "version {} of the catalog contradicts {object:?}",
                    logged.version
                );
                return Err(ViolationKind::CatalogWrong.because(description));
            }
        }
        Ok(())
    }

    /// Returns the number of an object to delete, or of a new one.
    fn choose_object(&mut self, rng: &mut Rng) -> usize {
        let all = self.objects.iter();
        let imports = all.filter(|object| matches!(object.kind, ObjectKind::Import(_)));
        if rng.one_in(24) && imports.count() < MAX_IMPORTS {
            return self.add(ObjectKind::Import(rng.pick(&IMPORT_SIZES)));
        }
        let kind = rng.pick(&[ObjectKind::User, ObjectKind::Rule]);
        let mut existing = self.objects.clone();
        existing.retain(|object| {
            object.kind == kind && object.created.is_some() && object.deleted.is_none()
        });
        if existing.len() > rng.below(MAX_OBJECTS as u64) as usize {
            return rng.pick(&existing).number;
        }
        self.add(kind)
    }

    fn add(&mut self, kind: ObjectKind) -> usize {
        let number = self.objects.len();
        self.objects.push(Object {
            kind,
            number,
            created: None,
            is_refused: false,
            is_deletion_requested: false,
            deleted: None,
        });
        number
    }
}

fn logged_catalog(world: &World) -> Catalog {
    let logged = world.cluster.state().and_then(|state| state.access());
    logged.cloned().unwrap_or_default().into()
}

fn rule_for_all(access: &str, topic: String) -> RuleRecord {
    RuleRecord {
        clients: "all".into(),
        user: None,
        access: access.into(),
        topic,
    }
}
