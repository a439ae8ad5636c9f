use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::Mutex;

#[test]
fn a_panic_does_not_poison_a_lock() {
    let lock = Mutex::new(1);
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let _guard = lock.lock();
        panic!("in a request");
    }));
    assert!(panicked.is_err());
    assert_eq!(*lock.lock(), 1);
}

#[cfg(debug_assertions)]
mod order {
    use super::*;
    use crate::{RwLock, watch};

    fn violation(work: impl FnOnce()) -> String {
        *catch_unwind(AssertUnwindSafe(work)).unwrap_err().downcast::<String>().unwrap()
    }

    fn nest<A, B>(outer: &Mutex<A>, inner: &Mutex<B>) {
        let _outer = outer.lock();
        drop(inner.lock());
    }

    #[test]
    fn a_repeated_acquisition_panics() {
        let (mutex, shared) = (Mutex::new(()), RwLock::new(()));
        let (sender, receiver) = watch::channel(0);
        let messages = [
            violation(|| nest(&mutex, &mutex)),
            violation(|| drop((shared.read(), shared.read()))),
            violation(|| drop((receiver.borrow(), receiver.clone().borrow()))),
            violation(|| sender.send_modify(|_| drop(receiver.borrow()))),
        ];
        for message in messages {
            assert!(message.contains("is taken again") && message.contains(file!()), "{message}");
        }
    }

    #[test]
    fn an_inversion_panics_without_a_race() {
        let (a, b, c) = (Mutex::new(()), Mutex::new(()), Mutex::new(()));
        nest(&a, &b);
        std::thread::scope(|scope| scope.spawn(|| nest(&b, &c)).join().unwrap());
        assert!(violation(|| nest(&b, &a)).contains("opposite order"));
        assert!(violation(|| nest(&c, &a)).contains("opposite order"));
        nest(&a, &c);
    }

    #[test]
    fn locks_that_one_line_creates_share_their_order() {
        let connection = || (Mutex::new("queue"), Mutex::new("state"));
        let (first, second) = (connection(), connection());
        nest(&first.0, &first.1);
        assert!(violation(|| nest(&second.1, &second.0)).contains("opposite order"));
    }

    #[test]
    fn derived_defaults_differ_by_their_types() {
        #[derive(Default)]
        struct Two {
            first: Mutex<u8>,
            second: Mutex<u16>,
        }
        let two = Two::default();
        nest(&two.first, &two.second);
        assert!(violation(|| nest(&two.second, &two.first)).contains("opposite order"));
    }

    #[test]
    fn a_lock_that_is_released_or_only_tried_sets_no_order() {
        let (a, b) = (Mutex::new(1), Mutex::new(2));
        drop(b.lock());
        nest(&a, &b);
        let outer = b.lock();
        assert_eq!(*outer + *a.try_lock().unwrap(), 3);
        assert!(b.try_lock().is_none());
    }
}
