//! Restarts a thread that must not stop silently.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs `work` until it returns. After a panic, it calls `on_panic`, which may log and pause, and starts `work` again.
///
/// `work` must create its state itself each time, so that a panic leaves nothing half done. Any shared state must stay
/// consistent after a panic. For example, a value is safe if its lock is held only for single assignments.
pub fn restart_on_panic(mut work: impl FnMut(), mut on_panic: impl FnMut(&str)) {
    while let Err(panic) = catch_unwind(AssertUnwindSafe(&mut work)) {
        on_panic(panic_message(&*panic));
    }
}

pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let literal = panic.downcast_ref::<&str>().copied();
    literal.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("a panic without words")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_begins_anew_after_each_panic_and_ends_when_it_returns() {
        let mut runs = 0;
        let mut told = Vec::new();
        restart_on_panic(
            || {
                runs += 1;
                match runs {
                    1 => panic!("one"),
                    2 => panic!("run {runs}"),
                    _ => {}
                }
            },
            |why| told.push(why.to_owned()),
        );
        assert_eq!((runs, told), (3, vec!["one".to_owned(), "run 2".to_owned()]));
    }
}
