//! ServiceAccount: a Pod's identity for the API server.

use super::{Column, Kind, Rules, Subresource, plain};
use crate::meta;

/// ServiceAccount.
pub(super) static SERVICE_ACCOUNT: Kind = Kind::BuiltIn(&Rules {
    kind: "ServiceAccount",
    plural: "serviceaccounts",
    short_names: &["sa"],
    schema: "io.k8s.api.core.v1.ServiceAccount",
    subresources: &[Subresource::Token],
    returns_deleted: true,
    columns: &[Column::name(), Column::new("Secrets", "The number of listed Secrets."), Column::age()],
    cells: |tree, now| {
        let secrets = meta::list(tree, "secrets").len();
        vec![meta::name(tree).into(), secrets.to_string().into(), crate::table::age(tree, now)]
    },
    ..plain()
});
