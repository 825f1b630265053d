//! Runs the lookahead against a backlog in memory, and compares its choices with a search of all messages.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU16;

use dunlin_codec::Qos;
use dunlin_session::{MessageParts, SessionId};
use proptest::prelude::*;

use super::*;

/// Memory with which no part fits into the half for loads from the front.
const SHARE: usize = 512;

/// Backlog of a queue whose key is the second level of the topic.
struct Model {
    lookahead: Lookahead,
    /// Pages, each with the position that follows it.
    pages: VecDeque<(u64, Vec<Message>)>,
    end: u64,
    searches: usize,
}

impl Model {
    fn new() -> Self {
        let mut lookahead = Lookahead::new(true);
        lookahead.set_ordering_key(Some(&Key::Level(NonZeroU16::new(2).unwrap())));
        Model {
            lookahead,
            pages: VecDeque::new(),
            end: 1,
            searches: 0,
        }
    }

    fn add_page(&mut self, topics: &[impl AsRef<str>]) {
        let messages = Vec::from_iter(topics.iter().map(|topic| message(topic.as_ref())));
        self.end += messages.len() as u64;
        self.pages.push_back((self.end, messages));
    }

    fn join(&mut self, filter: &str) -> FilterId {
        self.lookahead.add_consumer(&Consumer {
            filter: (filter != "#").then(|| filter.into()),
            ..Consumer::default()
        })
    }

    /// Runs the pager until it is idle, with room for `count` messages, and makes the keys of the chosen ones busy.
    fn run(&mut self, requesting: &[FilterId], count: usize) -> Vec<Message> {
        self.lookahead.in_transit = 0;
        self.lookahead
            .set_filters_waiting_for_messages(requesting.iter().copied());
        self.lookahead.demand = QueueMemoryStatus {
            share: SHARE,
            room: count * cost_of(&message("a/a")),
            ..QueueMemoryStatus::default()
        };
        let mut taken = Vec::new();
        loop {
            let first = self.pages.front().map(|(_, messages)| Amount {
                messages: messages.len(),
                bytes: SHARE,
            });
            let step = self.lookahead.next_step(BacklogView {
                first: first.unwrap_or_default(),
                end: self.end,
                in_memory: Amount::default(),
            });
            match step {
                SelectionStep::Search(position) => taken.extend(self.search(position)),
                SelectionStep::Idle => break,
                other => panic!("{other:?}"),
            }
            assert!(self.searches < 100_000, "the search makes no progress");
        }
        for key in Vec::from_iter(taken.iter().filter_map(|message| self.key(message))) {
            self.lookahead.set_key_has_messages_in_memory(key, true);
        }
        taken
    }

    fn search(&mut self, position: u64) -> Vec<Message> {
        self.searches += 1;
        let at = self.pages.partition_point(|(end, _)| *end <= position);
        let start = at.checked_sub(1).map_or(0, |before| self.pages[before].0);
        let Some((end, messages)) = self.pages.get_mut(at) else {
            self.lookahead
                .select_messages_to_load(position..self.end, &[]);
            return Vec::new();
        };
        let choices = self
            .lookahead
            .select_messages_to_load(start..*end, &Vec::from_iter(messages.iter()));
        let mut choices = choices.into_iter();
        let taken = messages
            .extract_if(.., |_| choices.next().unwrap())
            .collect();
        self.pages.retain(|(_, messages)| !messages.is_empty());
        taken
    }

    fn key(&self, message: &Message) -> Option<KeyHash> {
        self.lookahead.key.as_ref()?.hash_of(message)
    }

    fn remaining(&self) -> impl Iterator<Item = &Message> {
        self.pages.iter().flat_map(|(_, messages)| messages)
    }
}

fn message(topic: &str) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic,
        forwarded: &[],
        provenance: &[],
        payload: &[],
    };
    Message::new(parts, &mut Vec::new())
}

fn topics(messages: &[Message]) -> Vec<&str> {
    messages.iter().map(Message::topic).collect()
}

#[test]
fn a_new_message_behind_a_stuck_key_needs_one_search() {
    let mut model = Model::new();
    for _ in 0..100 {
        model.add_page(&["x/a"; 10]);
    }
    // The backlog is searched while no consumer is there.
    assert!(model.run(&[], 0).is_empty());
    let all = model.join("#");
    assert_eq!(topics(&model.run(&[all], 4)), ["x/a"]);

    model.add_page(&["x/a", "x/b"]);
    model.searches = 0;
    assert_eq!(topics(&model.run(&[all], 4)), ["x/b"]);
    assert_eq!(model.searches, 1);
}

#[test]
fn the_keys_of_another_tenant_need_no_memory() {
    let mut model = Model::new();
    model
        .lookahead
        .set_ordering_key(Some(&Key::Level(NonZeroU16::new(3).unwrap())));
    let zenith = model.join("$tenant/zenith/#");
    for key in 0..2000 {
        model.add_page(&[format!("$tenant/acme/{key}")]);
    }
    model.add_page(&["$tenant/zenith/7"]);
    assert_eq!(topics(&model.run(&[zenith], 4)), ["$tenant/zenith/7"]);
    assert!(!model.lookahead.skipped_ranges_exceed_memory_budget());
}

#[derive(Clone, Debug)]
enum Event {
    Page(Vec<String>),
    Toggle(usize),
    Finish(usize),
    Run(u8, usize),
}

const FILTERS: [&str; 3] = ["#", "x/#", "y/#"];

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        3 => prop::collection::vec("[xyz](/[a-d])?", 1..6).prop_map(Event::Page),
        1 => (0..FILTERS.len()).prop_map(Event::Toggle),
        3 => (0..4_usize).prop_map(Event::Finish),
        4 => (0..8_u8, prop_oneof![0..4_usize, Just(40)]).prop_map(|(requesting, count)| Event::Run(requesting, count)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn keys_keep_their_order_and_no_available_message_is_missed(events in prop::collection::vec(event(), 1..60)) {
        let mut model = Model::new();
        let mut present = [None; 3];
        let mut busy = BTreeSet::new();
        for event in events {
            match event {
                Event::Page(topics) => model.add_page(&topics),
                Event::Toggle(at) => match present[at].take() {
                    Some(id) => model.lookahead.remove_consumer(id),
                    None => present[at] = Some(model.join(FILTERS[at])),
                },
                Event::Finish(at) => {
                    if let Some(&key) = busy.iter().nth(at) {
                        busy.remove(&key);
                        model.lookahead.set_key_has_messages_in_memory(key, false);
                    }
                }
                Event::Run(bits, count) => {
                    let requesting = (0..3).filter(|at| (bits >> at) & 1 == 1).filter_map(|at| present[at]);
                    let requesting = Vec::from_iter(requesting);
                    let before = Vec::from_iter(model.remaining().cloned());
                    let taken = model.run(&requesting, count);
                    let is_wanted = |message: &Message| {
                        requesting.iter().any(|id| model.lookahead.filters[id].matcher.matches(message))
                    };
                    // Messages without a key keep the order of their topic.
                    let ordering_key = |message: &Message| model.key(message).ok_or(message.topic().to_owned());
                    let mut skipped = BTreeSet::new();
                    for message in &before {
                        let is_same = |other: &Message| other.topic().as_ptr() == message.topic().as_ptr();
                        let is_first = !skipped.contains(&ordering_key(message));
                        let is_free = model.key(message).is_none_or(|key| !busy.contains(&key));
                        let is_available = is_first && is_free && is_wanted(message);
                        if taken.iter().any(is_same) {
                            prop_assert!(is_available, "{message:?} was taken");
                        } else {
                            prop_assert!(!(is_available && taken.is_empty() && count > 0), "{message:?} was missed");
                            skipped.insert(ordering_key(message));
                        }
                    }
                    busy.extend(taken.iter().filter_map(|message| model.key(message)));
                }
            }
        }
    }
}
