use proptest::prelude::*;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

proptest! {
    /// Intervals grow by one step with each doubling of the number of agents.
    #[test]
    fn intervals_grow_with_the_logarithm(members in 0..100_000_usize) {
        let expected = match members {
            0..=128 => 1,
            129..=256 => 2,
            257..=512 => 3,
            513..=1024 => 4,
            1025..=2048 => 5,
            2049..=4096 => 6,
            4097..=8192 => 7,
            8193..=16384 => 8,
            16385..=32768 => 9,
            32769..=65536 => 10,
            _ => 11,
        };
        prop_assert_eq!(scaled(SECOND, members), SECOND * expected);
    }
}

#[test]
fn everything_is_compared_at_once_and_then_every_minute_or_two() {
    for seed in 0..50 {
        let mut now = Instant::now();
        let mut schedule = Schedule::new(now, seed);
        assert_eq!(schedule.next(now, true), Some(Task::Compare));
        schedule.compared(now, 300);
        assert_eq!(schedule.next(now, true), Some(Task::Push));
        assert_eq!(schedule.next(now, false), None);
        let wait = schedule.next_at() - now;
        assert!(wait >= 180 * SECOND && wait < 360 * SECOND, "{wait:?}");
        now += wait;
        assert_eq!(schedule.next(now, false), Some(Task::Compare));
    }
}

#[test]
fn new_server_shortens_the_retry_delay() {
    for seed in 0..50 {
        let now = Instant::now();
        let mut schedule = Schedule::new(now, seed);
        let wait = |schedule: &Schedule| schedule.next_at() - now;
        schedule.comparison_failed(now, 1);
        let retry = wait(&schedule);
        assert!(retry >= 15 * SECOND && retry < 30 * SECOND, "{retry:?}");
        schedule.servers_changed(now, 1);
        assert!(wait(&schedule) < 3 * SECOND);

        // The server joined before the failure.
        let mut schedule = Schedule::new(now, seed);
        schedule.servers_changed(now, 1);
        schedule.comparison_failed(now, 1);
        assert!(wait(&schedule) < 3 * SECOND);

        // EventRecord from before it was begun count for nothing.
        let mut schedule = Schedule::new(now, seed);
        schedule.servers_changed(now, 1);
        assert_eq!(schedule.next(now, false), Some(Task::Compare));
        schedule.comparison_failed(now, 1);
        assert!(wait(&schedule) >= 15 * SECOND);

        let mut schedule = Schedule::new(now, seed);
        schedule.compared(now, 1);
        schedule.push_failed(now, 1);
        assert_eq!(schedule.next(now, true), None);
        let retry = wait(&schedule);
        assert!(retry >= 15 * SECOND && retry < 30 * SECOND, "{retry:?}");
        assert_eq!(schedule.next(now + retry, true), Some(Task::Push));
        schedule.push_failed(now, 1);
        schedule.request_push();
        assert_eq!(schedule.next(now, true), Some(Task::Push), "a change is pushed at once");
        // New servers make no difference unless something has failed.
        let mut schedule = Schedule::new(now, seed);
        schedule.compared(now, 1);
        schedule.servers_changed(now, 1);
        assert!(wait(&schedule) >= 60 * SECOND);
    }
}

#[test]
fn a_restore_causes_a_comparison_that_is_spread_by_the_size_of_the_cluster() {
    let mut longest = [Duration::ZERO; 2];
    for seed in 0..50 {
        for (members, longest) in [3, 10_000].into_iter().zip(&mut longest) {
            let now = Instant::now();
            let mut schedule = Schedule::new(now, seed);
            assert_eq!(schedule.next(now, false), Some(Task::Compare));
            schedule.catalog_replaced(now, members);
            // The running comparison has read the former catalog.
            schedule.compared(now, members);
            let due = schedule.next_at();
            *longest = (due - now).max(*longest);
            assert_eq!(schedule.next(due, false), Some(Task::Compare));
            schedule.comparison_failed(due, 3);
            let again = schedule.next_at();
            assert!(again - due < 4 * SECOND);
            assert_eq!(schedule.next(again, false), Some(Task::Compare));
            schedule.compared(again, members);
            assert!(schedule.next_at() - again >= 60 * SECOND);
        }
    }
    let [small, large] = longest;
    assert!(small < 3 * SECOND && large > 12 * SECOND && large < 24 * SECOND, "{longest:?}");
}

#[test]
fn a_requested_comparison_precedes_its_time() {
    let now = Instant::now();
    let mut schedule = Schedule::new(now + COMPARE_INTERVAL, 1);
    schedule.request_compare();
    assert_eq!(schedule.next(now, false), Some(Task::Compare));
    assert_eq!(schedule.next(now, false), None);
}
