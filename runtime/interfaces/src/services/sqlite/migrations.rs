//! Applies the `*.sql` files of the volume `LABEL-migrations`, once each and in the order of their names.

use std::collections::BTreeMap;

use super::database::{Database, c_string};
use super::rules::{ForeignKeys, KeyEffect};
use super::{Error, Value};
use crate::stores::{StoreLocation, Stores};

/// The size of all migrations of a database. A ConfigMap holds 1 MiB. Beyond it, opening the database fails.
const SCRIPTS_BYTES_MAX: usize = 8 << 20;

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS _dhow_migrations \
    (name TEXT PRIMARY KEY, applied_at TEXT NOT NULL DEFAULT CURRENT_TIMESTAMP)";
const REFERENCES: &str = "SELECT 1 FROM sqlite_schema s, pragma_foreign_key_list(s.name, 'main') k \
    WHERE s.type = 'table' AND k.[table] = ? COLLATE NOCASE";
const LEGACY_ALTER: &str = "SELECT 1 FROM pragma_legacy_alter_table WHERE legacy_alter_table";

pub(super) struct Migration {
    name: String,
    script: String,
}

/// A volume's name cannot contain capital letters or underscores, which are common in labels.
fn volume_name(label: &str) -> String {
    format!("{}-migrations", label.to_ascii_lowercase().replace('_', "-"))
}

/// Reads the migrations of a database. This may block.
pub(super) fn read(stores: &Stores, label: &str) -> Result<Vec<Migration>, Error> {
    let name = volume_name(label);
    let Some(volume) = stores.volume(&name) else { return Ok(Vec::new()) };
    read_all(&volume).map_err(|error| Error::Io(format!("reading the volume `{name}` failed: {error}")))
}

fn read_all(volume: &StoreLocation) -> std::io::Result<Vec<Migration>> {
    let mut migrations = Vec::new();
    let mut left = SCRIPTS_BYTES_MAX;
    for name in volume.file_names()?.into_iter().filter(|name| name.ends_with(".sql")) {
        let script =
            volume.read_file(&name, left).and_then(|bytes| String::from_utf8(bytes).map_err(std::io::Error::other));
        let script = script.map_err(|error| std::io::Error::other(format!("`{name}`: {error}")))?;
        left -= script.len();
        migrations.push(Migration { name, script });
    }
    Ok(migrations)
}

/// After a failure the connection must be closed, which rolls the migration back.
pub(super) fn apply(database: &mut Database, migrations: &[Migration]) -> Result<(), Error> {
    let is_new = !migrations.is_empty() && !finds(database, "SELECT 1 FROM sqlite_schema LIMIT 1", &[])?;
    let run = if is_new { run_in_new_database } else { run_script };
    for migration in migrations {
        database.context.restart_clock();
        apply_one(database, migration, run).map_err(|error| match error {
            Error::Io(why) => Error::Io(format!("migration `{}` failed: {why}", migration.name)),
            other => other,
        })?;
    }
    Ok(())
}

fn apply_one(
    database: &mut Database,
    Migration { name, script }: &Migration,
    run: fn(&mut Database, &str) -> Result<(), Error>,
) -> Result<(), Error> {
    // The first check takes no write lock, so it works on a read-only volume.
    if is_applied(database, name)? {
        return Ok(());
    }
    database.execute_script("BEGIN IMMEDIATE")?;
    if !is_applied(database, name)? {
        database.execute_script(CREATE_TABLE)?;
        database.context.rules.migrating.set(true);
        run(database, script)?;
        database.context.rules.migrating.set(false);
        database.execute("INSERT INTO _dhow_migrations (name) VALUES (?)", &[Value::Text(name.clone())])?;
    }
    database.execute_script("COMMIT")
}

/// A file may rely on the actions of `DROP TABLE`, as in Spin. They are safe while all rows come from migrations, so a
/// file that fails gets a second attempt with foreign keys on throughout.
fn run_in_new_database(database: &mut Database, script: &str) -> Result<(), Error> {
    database.execute_script("SAVEPOINT _dhow_migration")?;
    run_script(database, script).or_else(|error| {
        database.set_foreign_keys(ForeignKeys::On)?;
        let undone = database.execute_script("ROLLBACK TO _dhow_migration");
        undone.and_then(|()| database.execute_script(script)).map_err(|_| error)
    })
}

/// Runs a file's statements in the migration's transaction, where SQLite would ignore `PRAGMA foreign_keys`.
///
/// The steps of a table's rebuild run without foreign keys, because a script that was written for SQLite's default has no
/// pragma for that.
fn run_script(database: &mut Database, script: &str) -> Result<(), Error> {
    let terminated = c_string(script)?;
    let mut at = 0;
    let mut setting = None;
    let mut before = None;
    while at < script.len() {
        let rest = &terminated.as_c_str()[at..];
        let mut keys = setting.unwrap_or(ForeignKeys::On);
        database.set_foreign_keys(keys)?;
        // With foreign keys, some statements do not compile while a table is missing.
        let (len, effect) = database.peek(rest).or_else(|_| {
            keys = ForeignKeys::Off;
            database.set_foreign_keys(keys)?;
            database.peek(rest)
        })?;
        match effect {
            Some(KeyEffect::Sets(value)) => setting = Some(value),
            // It would delete the rows that refer to the table. Other drops need the keys to settle deferred violations.
            Some(KeyEffect::DropsTable(table)) if finds(database, REFERENCES, &[&table])? => keys = ForeignKeys::Off,
            // References would follow the renamed table in spite of the pragma.
            Some(KeyEffect::AltersTable) if setting.is_none() && finds(database, LEGACY_ALTER, &[])? => {
                keys = ForeignKeys::Off;
            }
            _ => {}
        }
        if keys == ForeignKeys::Off && before.is_none() {
            before = Some(count_violations(database)?);
        }
        database.set_foreign_keys(keys)?;
        database.execute_script(&script[at..at + len])?;
        at += len;
    }
    let Some(before) = before else { return Ok(()) };
    compare_violations(&before, &count_violations(database)?).map_err(Error::Io)
}

/// The number of references to missing rows in each table, or SQLite's reason why it cannot check the table.
type Violations = BTreeMap<String, Result<i64, String>>;

/// Fails for new violations. Earlier ones must not keep the database from opening.
fn compare_violations(before: &Violations, after: &Violations) -> Result<(), String> {
    let total = |all: &Violations| all.values().flatten().sum::<i64>();
    for (table, found) in after {
        let has_more = match (before.get(table), found) {
            (Some(Ok(_)), Err(why)) => {
                return Err(format!("{why}: the parent columns need a primary key or a unique index"));
            }
            (Some(Ok(old)), Ok(count)) => count > old,
            // It may be an old table with a new name.
            (_, Ok(count)) => *count > 0 && total(after) > total(before),
            (_, Err(_)) => false,
        };
        if has_more {
            return Err(format!(
                "FOREIGN KEY constraint failed: rows of `{table}` would refer to missing rows: \
                 update or delete them in the same file"
            ));
        }
    }
    Ok(())
}

/// SQLite cannot check a key whose parent columns are not unique. It says so only in the text of a general error.
fn is_key_mismatch(message: &str) -> bool {
    message.starts_with("foreign key mismatch")
}

/// This has a timeout of its own.
fn count_violations(database: &mut Database) -> Result<Violations, Error> {
    database.context.restart_clock();
    let mut counts = BTreeMap::new();
    for row in database.execute::<String>("SELECT name FROM sqlite_schema WHERE type = 'table'", &[])?.result.rows {
        let [Value::Text(table)] = &row.values[..] else { continue };
        let found = match database.execute("SELECT count(*) FROM pragma_foreign_key_check(?, 'main')", &row.values) {
            Err(Error::Io(why)) if is_key_mismatch(&why) => Err(why),
            found => match found?.result.rows.pop().and_then(|mut row| row.values.pop()) {
                Some(Value::Integer(count)) => Ok(count),
                _ => continue,
            },
        };
        counts.insert(table.clone(), found);
    }
    database.context.restart_clock();
    Ok(counts)
}

fn is_applied(database: &mut Database, name: &str) -> Result<bool, Error> {
    Ok(finds(database, "SELECT 1 FROM sqlite_schema WHERE name = '_dhow_migrations'", &[])?
        && finds(database, "SELECT 1 FROM _dhow_migrations WHERE name = ?", &[name])?)
}

fn finds(database: &mut Database, sql: &str, texts: &[&str]) -> Result<bool, Error> {
    let values: Vec<Value> = texts.iter().map(|&text| Value::Text(text.to_owned())).collect();
    Ok(!database.execute(sql, &values)?.result.rows.is_empty())
}
