//! Classifies the problems of a control node up to 0.6, which reports no `backupProblems`.

pub(crate) fn is_of_backups(problem: &str) -> bool {
    problem.contains("backup")
}
