//! Model of wills: whether they must, may or must not be published.
//!
//! ```text
//!  CONNECT ─▶ Asked ──CONNACK──▶ Armed ──DISCONNECT──▶ Void
//!                                  │ connection lost or broker crashed
//!                                  ▼
//!                                Due ──delay over, all changes committed──▶ published
//! ```
//!
//! Wills in an uncertain state are removed from the model: they may be published or not.

use std::time::Duration;

use dunlin_time::WallTime;

use crate::messages::MessageNumber;
use crate::sessions::MAX_TIMER_DELAY;

#[derive(Clone, Debug)]
pub struct Will {
    pub number: MessageNumber,
    /// Time between the end of the connection and the publication of the will. Limited by the session's expiry.
    pub delay: Duration,
    pub stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Asked,
    Armed,
    /// The connection has ended without DISCONNECT. The will must be published at this time, if the broker knows that
    /// the connection has ended.
    Due {
        at: WallTime,
        known: bool,
    },
    /// The client has sent DISCONNECT, so the will is discarded. `durable` is set when this survives a crash of the
    /// broker.
    Void {
        durable: bool,
    },
}

/// Wills of one client: at most one of the previous and one of the current connection.
#[derive(Debug, Default)]
pub struct Wills {
    pub before: Option<Will>,
    pub current: Option<Will>,
}

impl Wills {
    /// Records a CONNECT. The previous connection's will must be published before CONNACK if it is already due.
    /// Otherwise, it may be discarded.
    pub fn connecting(&mut self, next: Option<Will>, now: WallTime) {
        let before = self.before.take();
        self.before = before.filter(|will| match will.stage {
            Stage::Due { at, .. } => at <= now,
            _ => false,
        });
        self.current = next;
    }

    /// Records a CONNACK. Returns the previous connection's will if it must have been published before the CONNACK.
    pub fn connected(&mut self) -> Option<MessageNumber> {
        if let Some(will) = &mut self.current {
            will.stage = Stage::Armed;
        }
        let before = self.before.take()?;
        matches!(before.stage, Stage::Due { .. }).then_some(before.number)
    }

    /// Records that the connection was lost. `known` is set if the broker notices it.
    pub fn ended(&mut self, now: WallTime, known: bool) {
        let Some(mut will) = self.current.take() else {
            return;
        };
        if will.stage == Stage::Armed {
            let at = now + will.delay;
            will.stage = Stage::Due { at, known };
            self.before = Some(will);
        }
    }

    /// Records a DISCONNECT, which discards the current will.
    pub fn disconnected(&mut self) {
        if let Some(mut will) = self.current.take()
            && will.stage == Stage::Armed
        {
            will.stage = Stage::Void { durable: false };
            self.before = Some(will);
        }
    }

    /// Records a restart of the broker, which may not know that the connection had ended.
    pub fn restarted(&mut self, now: WallTime) {
        self.ended(now, true);
        if let Some(will) = &mut self.before {
            match &mut will.stage {
                Stage::Due { at, known } => (*at, *known) = (now + will.delay, true),
                Stage::Void { durable: false } => self.before = None,
                _ => {}
            }
        }
    }

    /// Records that the broker has committed all changes and run all due timers. Returns the will that must have been
    /// published by then.
    pub fn settled(&mut self, now: WallTime) -> Option<MessageNumber> {
        let will = self.before.as_mut()?;
        match &mut will.stage {
            Stage::Void { durable } => {
                *durable = true;
                None
            }
            Stage::Due { at, known: true } if *at + MAX_TIMER_DELAY <= now => {
                let number = will.number;
                self.before = None;
                Some(number)
            }
            _ => None,
        }
    }

    /// Returns the client's will if it was discarded for good, so that it must never be published.
    pub fn void(&self) -> Option<MessageNumber> {
        let will = self.before.as_ref()?;
        (will.stage == Stage::Void { durable: true }).then_some(will.number)
    }
}
