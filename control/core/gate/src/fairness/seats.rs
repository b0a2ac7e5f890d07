//! Seats: the concurrency limit of each priority level, and the order in which queued requests are served.
//!
//! A level has a share of all seats and may borrow idle seats that other levels can lend. A request that gets no seat
//! waits in the shortest of the few queues assigned to its flow (the hand). Queues are served according to the service
//! they have already received, so a flow that sends a thousand requests delays only itself.

use dhow_types::Rng;
use std::collections::VecDeque;

/// What a priority level may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LevelSettings {
    /// Its part of all seats, beside the parts of others.
    pub shares: u32,
    /// How much of that others may use meanwhile.
    pub lendable_percent: u32,
    /// How much more than its own it may use; as much as there is, if nothing is said.
    pub borrowing_percent: Option<u32>,
    /// `None`: who finds no seat is sent away.
    pub queuing: Option<Queuing>,
}

/// The queues of a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queuing {
    pub queues: u32,
    /// How many of them a flow may use.
    pub hand: u32,
    /// How many requests may wait in one.
    pub length_max: u32,
}

/// How a request is received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// It is served at once.
    Seated,
    /// Its ticket comes out of [`Seats::next`] when there is a seat.
    Waits,
    /// Too many wait already.
    Refused,
}

/// All levels. `T` is what somebody who waits is called by.
#[derive(Debug)]
pub struct Seats<T> {
    levels: Vec<Level<T>>,
    waiting: usize,
}

#[derive(Debug)]
struct Level<T> {
    /// Its own seats.
    nominal: u32,
    lendable: u32,
    /// How many it may have at most.
    most: u32,
    used: u32,
    queuing: Option<Queuing>,
    queues: Vec<Queue<T>>,
    /// What the queue had got that was served last: a queue that was empty begins from there.
    served: u64,
}

#[derive(Debug)]
struct Queue<T> {
    waiting: VecDeque<T>,
    /// How many of its requests were served, counted as if it had never been empty.
    served: u64,
}

impl<T> Seats<T> {
    /// Divides `total` seats. Levels without settings are not asked for any.
    pub fn new(total: u32, levels: &[Option<LevelSettings>]) -> Self {
        let shares: u64 = levels.iter().flatten().map(|level| u64::from(level.shares)).sum();
        let level = |settings: &Option<LevelSettings>| {
            let Some(settings) = settings else { return Level::new(u32::MAX, 0, u32::MAX, None) };
            let part = (u64::from(total) * u64::from(settings.shares)).div_ceil(shares.max(1));
            let nominal = u32::try_from(part).unwrap_or(u32::MAX);
            let percent =
                |of: u32| u32::try_from((u64::from(nominal) * u64::from(of)).div_ceil(100)).unwrap_or(u32::MAX);
            let most = settings.borrowing_percent.map_or(total, |more| nominal.saturating_add(percent(more)));
            Level::new(nominal, percent(settings.lendable_percent.min(100)), most.max(nominal), settings.queuing)
        };
        Self { levels: levels.iter().map(level).collect(), waiting: 0 }
    }

    /// Returns the number of seats that a level has without borrowing, and the number that it uses.
    pub fn of_level(&self, level: usize) -> (u32, u32) {
        (self.levels[level].nominal, self.levels[level].used)
    }

    /// Returns the number of requests in the queues of a level.
    pub fn queued(&self, level: usize) -> usize {
        self.levels[level].queues.iter().map(|queue| queue.waiting.len()).sum()
    }

    /// Somebody comes. `ticket` is made only for who has to wait.
    pub fn enter(&mut self, level: usize, flow: u64, ticket: impl FnOnce() -> T) -> Entry {
        // Nobody passes those who wait.
        if self.levels[level].is_idle() && self.has_seat(level) {
            self.levels[level].used += 1;
            return Entry::Seated;
        }
        let seated = &mut self.levels[level];
        let Some(at) = seated.choose(flow) else { return Entry::Refused };
        let served = seated.served;
        let queue = &mut seated.queues[at];
        if queue.waiting.is_empty() {
            queue.served = queue.served.max(served);
        }
        queue.waiting.push_back(ticket());
        self.waiting += 1;
        Entry::Waits
    }

    /// Somebody's seat is free again.
    pub fn leave(&mut self, level: usize) {
        let level = &mut self.levels[level];
        level.used = level.used.saturating_sub(1);
    }

    /// The next one who has a seat now, and in which level. To be asked until there is nobody.
    pub fn seat_next(&mut self) -> Option<(usize, T)> {
        if self.waiting == 0 {
            return None;
        }
        let level = (0..self.levels.len()).find(|level| !self.levels[*level].is_idle() && self.has_seat(*level))?;
        let ticket = self.levels[level].call()?;
        self.levels[level].used += 1;
        self.waiting -= 1;
        Some((level, ticket))
    }

    /// Forgets those who wait no more.
    pub fn forget(&mut self, is_gone: impl Fn(&T) -> bool) {
        for queue in self.levels.iter_mut().flat_map(|level| &mut level.queues) {
            let before = queue.waiting.len();
            queue.waiting.retain(|ticket| !is_gone(ticket));
            self.waiting -= before - queue.waiting.len();
        }
    }

    fn has_seat(&self, of: usize) -> bool {
        let level = &self.levels[of];
        if level.used < level.nominal.max(1) {
            return true;
        }
        if level.used >= level.most {
            return false;
        }
        // What others can spare now, less what was borrowed already.
        let others = || self.levels.iter().filter(|level| level.nominal < u32::MAX);
        let spare: u32 = others().map(|level| level.lendable.min(level.nominal.saturating_sub(level.used))).sum();
        let borrowed: u32 = others().map(|level| level.used.saturating_sub(level.nominal)).sum();
        borrowed < spare
    }
}

impl<T> Level<T> {
    fn new(nominal: u32, lendable: u32, most: u32, queuing: Option<Queuing>) -> Self {
        Self { nominal, lendable, most, used: 0, queuing, queues: Vec::new(), served: 0 }
    }

    /// Whether nobody waits.
    fn is_idle(&self) -> bool {
        self.queues.iter().all(|queue| queue.waiting.is_empty())
    }

    /// The shortest queue that a flow may use, unless it is full.
    fn choose(&mut self, flow: u64) -> Option<usize> {
        let Queuing { queues, hand, length_max } = self.queuing?;
        if self.queues.is_empty() {
            // Made when the first one waits: most levels never need them.
            self.queues.resize_with(queues as usize, || Queue { waiting: VecDeque::new(), served: 0 });
        }
        let hand = deal(flow, queues, hand).into_iter();
        let shortest = hand.min_by_key(|at| self.queues[*at].waiting.len())?;
        (self.queues[shortest].waiting.len() < length_max as usize).then_some(shortest)
    }

    /// The first of the queue that has had the least.
    fn call(&mut self) -> Option<T> {
        let waiting = self.queues.iter_mut().filter(|queue| !queue.waiting.is_empty());
        let queue = waiting.min_by_key(|queue| queue.served)?;
        self.served = queue.served;
        queue.served += 1;
        queue.waiting.pop_front()
    }
}

/// The queues that a flow may use, each once.
fn deal(flow: u64, queues: u32, hand: u32) -> Vec<usize> {
    let mut rng = Rng::new(flow);
    let mut dealt = Vec::new();
    for left in (0..queues).rev().take(hand as usize) {
        let mut card = rng.below(u64::from(left) + 1) as usize;
        let at = dealt.iter().position(|before| {
            let is_passed = *before <= card;
            card += usize::from(is_passed);
            !is_passed
        });
        dealt.insert(at.unwrap_or(dealt.len()), card);
    }
    dealt
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(shares: u32, lendable_percent: u32, length_max: u32) -> Option<LevelSettings> {
        let queuing = (length_max > 0).then_some(Queuing { queues: 64, hand: 6, length_max });
        Some(LevelSettings { shares, lendable_percent, borrowing_percent: None, queuing })
    }

    #[test]
    fn a_flood_of_one_flow_makes_no_other_wait_for_it() {
        let mut seats = Seats::new(10, &[level(1, 0, 50)]);
        let floods: Vec<Entry> = (0..1000).map(|n| seats.enter(0, 1, || ("flood", n))).collect();
        let count = |entry| floods.iter().filter(|one| **one == entry).count();
        assert_eq!(
            (count(Entry::Seated), count(Entry::Waits)),
            (10, 300),
            "ten are served, and its six queues are full"
        );
        for flow in 2..=6 {
            assert_eq!(seats.enter(0, flow, || ("quiet", flow as i32)), Entry::Waits);
        }
        assert_eq!(seats.seat_next(), None, "nobody has left");
        let mut served = Vec::new();
        while served.iter().filter(|who| **who == "quiet").count() < 5 {
            seats.leave(0);
            served.push(seats.seat_next().unwrap().1.0);
        }
        assert!(served.len() <= 11, "each queue has its turn: {served:?}");
    }

    #[test]
    fn levels_keep_what_is_theirs_and_use_what_others_spare() {
        // Six seats each; of the second's, half can be lent.
        let mut seats = Seats::new(12, &[level(1, 0, 0), level(1, 50, 0), None]);
        let enter = |seats: &mut Seats<()>, level| seats.enter(level, 1, || ());
        let first: Vec<Entry> = (0..10).map(|_| enter(&mut seats, 0)).collect();
        assert_eq!(first.iter().filter(|entry| **entry == Entry::Seated).count(), 9, "six, and three of the other's");
        let second: Vec<Entry> = (0..7).map(|_| enter(&mut seats, 1)).collect();
        assert_eq!(second.iter().filter(|entry| **entry == Entry::Seated).count(), 6, "its own are there all the same");
        seats.leave(0);
        assert_eq!(enter(&mut seats, 0), Entry::Refused, "nothing is spare any more");
        (0..3).for_each(|_| seats.leave(0));
        assert_eq!(enter(&mut seats, 0), Entry::Seated);
        assert!((0..1000).all(|_| enter(&mut seats, 2) == Entry::Seated), "without a limit");
    }

    #[test]
    fn a_level_that_may_borrow_without_end_gets_all_that_is_lent() {
        let borrower = LevelSettings { borrowing_percent: Some(858_993_460), ..level(1, 0, 0).unwrap() };
        let mut seats = Seats::new(1000, &[Some(borrower), level(1, 100, 0)]);
        let seated = (0..2000).filter(|_| seats.enter(0, 1, || ()) == Entry::Seated).count();
        assert_eq!(seated, 1000);
    }

    #[test]
    fn a_hand_has_no_card_twice() {
        for flow in 0..1000 {
            let hand = deal(flow, 8, 6);
            assert!(hand.windows(2).all(|pair| pair[0] < pair[1]) && hand.len() == 6 && hand[5] < 8, "{hand:?}");
        }
        assert_eq!(deal(7, 3, 3), [0, 1, 2]);
    }

    #[test]
    fn whoever_gives_up_is_not_called() {
        let mut seats = Seats::new(1, &[level(1, 0, 5)]);
        assert_eq!(seats.enter(0, 1, || 0), Entry::Seated);
        (1..=4).for_each(|ticket| assert_eq!(seats.enter(0, 1, || ticket), Entry::Waits));
        seats.forget(|ticket| *ticket != 3);
        seats.leave(0);
        assert_eq!(seats.seat_next(), Some((0, 3)));
        seats.leave(0);
        assert_eq!(seats.seat_next(), None);
        assert_eq!(seats.enter(0, 1, || 5), Entry::Seated);
    }
}
