//! The annotations that configure a Pod's HTTP containers. Kubernetes has no fields for this.

use crate::field::{Fault, Faults, Path};
use crate::{Tree, meta};

/// How many requests one instance answers before another takes its place; 1 if the pod does not say.
pub const HTTP_REUSE: &str = "dhow.dev/http-reuse";
/// How many requests one instance answers at a time; 1 if the pod does not say.
pub const HTTP_CONCURRENCY: &str = "dhow.dev/http-concurrency";
/// How many requests a container works on at a time; 128 if the pod does not say.
pub const HTTP_REQUESTS: &str = "dhow.dev/http-requests";
/// Whether requests have a header that says which pod they come from: `true`.
pub const HTTP_CLIENT_IDENTITY: &str = "dhow.dev/http-client-identity";
/// The largest number that these annotations take.
pub const HTTP_NUMBER_MAX: u32 = 1_000_000;

/// The time in which a handler must respond, and for which it may work after that; `10m` if the pod does not say.
pub const HANDLER_TIMEOUT: &str = "dhow.dev/handler-timeout";

/// Parses a value of [`HANDLER_TIMEOUT`], which is from a second to a day.
pub fn handler_timeout_ms(value: &str) -> Option<u32> {
    dhow_types::duration_ms(value).filter(|ms| (1000..=86_400_000).contains(ms))?.try_into().ok()
}

/// The faults of these annotations; `path` is `metadata.annotations`, `tree` the pod or the template.
pub(super) fn validate(path: &Path<'_>, tree: &Tree, faults: &mut Faults) {
    for name in [HTTP_REUSE, HTTP_CONCURRENCY, HTTP_REQUESTS] {
        let Some(value) = meta::annotation(tree, name) else { continue };
        if !value.parse().is_ok_and(|number| (1..=HTTP_NUMBER_MAX).contains(&number)) {
            let words = format!("must be a whole number from 1 to {HTTP_NUMBER_MAX}");
            faults.push(Fault::invalid(path.key(name), value, words));
        }
    }
    if let Some(value) = meta::annotation(tree, HANDLER_TIMEOUT).filter(|value| handler_timeout_ms(value).is_none()) {
        faults.push(Fault::invalid(path.key(HANDLER_TIMEOUT), value, "must be a duration from 1s to 24h, such as 30m"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_timeout_is_from_a_second_to_a_day() {
        for (value, ms) in
            [("1s", Some(1000)), ("24h", Some(86_400_000)), ("999ms", None), ("25h", None), ("0", None), ("60", None)]
        {
            let mut faults = Faults::new();
            let tree = json!({"metadata": {"annotations": {HANDLER_TIMEOUT: value}}});
            validate(&Path::root("metadata.annotations"), &tree, &mut faults);
            assert_eq!(handler_timeout_ms(value), ms, "{value}");
            assert_eq!(faults.len(), usize::from(ms.is_none()), "{value}");
        }
    }

    #[test]
    fn only_numbers_that_make_sense_are_taken() {
        let faults = |value: &str| {
            let mut faults = Faults::new();
            let tree = json!({"metadata": {"annotations": {HTTP_REUSE: value, "other": "x"}}});
            validate(&Path::root("metadata.annotations"), &tree, &mut faults);
            faults.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        for good in ["1", "128", "1000000"] {
            assert_eq!(faults(good), [""; 0]);
        }
        for bad in ["0", "-1", "1000001", "many", "", "1.5"] {
            let words = "must be a whole number from 1 to 1000000";
            assert_eq!(faults(bad), [format!("metadata.annotations[{HTTP_REUSE}]: Invalid value: \"{bad}\": {words}")]);
        }
    }
}
