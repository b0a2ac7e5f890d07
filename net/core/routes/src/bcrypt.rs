//! The limit on the cost of bcrypt hashes, which nodes and admission share.

/// The highest bcrypt cost, which takes about a second; each step doubles that. A user with a higher one is denied.
pub const BCRYPT_COST_MAX: u32 = 14;

/// The cost of a hash; `None` if it is not bcrypt.
pub fn bcrypt_cost(hash: &str) -> Option<u32> {
    let rest = ["$2y$", "$2a$", "$2b$"].iter().find_map(|kind| hash.strip_prefix(kind))?;
    rest.split('$').next()?.parse().ok()
}
