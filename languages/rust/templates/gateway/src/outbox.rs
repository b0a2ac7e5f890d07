//! The queue of readings that the receiver has not confirmed, in the node's SQLite.

use crate::fermyon::spin::sqlite::{Connection, Value};
use crate::reading::Reading;
use anyhow::{Result, bail, ensure};

/// A batch ends with the reading that reaches this size.
const BATCH_BYTES: usize = 64 << 10;

const CREATE: &str = "CREATE TABLE IF NOT EXISTS outbox
    (position INTEGER PRIMARY KEY, id TEXT NOT NULL, json TEXT NOT NULL)";
const USED_BYTES: &str = "SELECT (page_count - freelist_count) * page_size
    FROM pragma_page_count, pragma_freelist_count, pragma_page_size";
const INSERT: &str = "INSERT INTO outbox (id, json) VALUES (?, ?)";
const NEXT: &str =
    "SELECT position, id, json FROM outbox WHERE position > ? ORDER BY position LIMIT 32";
/// Runs can overlap and positions are reused, so a position alone may name an unsent reading.
const DELETE: &str =
    "DELETE FROM outbox WHERE position <= ? AND id IN (SELECT value FROM json_each(?))";

pub struct Outbox(Connection);

/// The readings of one request.
#[derive(Default)]
pub struct Batch {
    last_position: i64,
    ids: Vec<String>,
    objects: Vec<String>,
    pub has_more: bool,
}

impl Batch {
    pub fn body(&self) -> String {
        format!("[{}]", self.objects.join(","))
    }
}

impl Outbox {
    pub fn open() -> Result<Self> {
        let connection = Connection::open("outbox")?;
        connection.execute(CREATE, &[])?;
        Ok(Self(connection))
    }

    /// Returns when the reading is on the disk. A full outbox refuses it and drops nothing.
    pub fn add(&self, reading: Reading, size_mib: u32) -> Result<()> {
        let Value::Integer(used) = self.0.execute(USED_BYTES, &[])?.rows[0].values[0] else {
            bail!("the size of the outbox is unknown");
        };
        ensure!(
            used < i64::from(size_mib) << 20,
            "the outbox is full ({size_mib} MiB)"
        );
        let values = [Value::Text(reading.id), Value::Text(reading.json)];
        self.0.execute(INSERT, &values)?;
        Ok(())
    }

    /// Returns `None` if the outbox is empty.
    pub fn oldest(&self) -> Result<Option<Batch>> {
        let (mut batch, mut bytes) = (Batch::default(), 0);
        loop {
            let after = Value::Integer(batch.last_position);
            let rows = self.0.execute(NEXT, &[after])?.rows;
            if rows.is_empty() {
                return Ok((!batch.ids.is_empty()).then_some(batch));
            }
            for row in rows {
                let [Value::Integer(position), Value::Text(id), Value::Text(json)] = &*row.values
                else {
                    bail!("the outbox has a row with other types: {row:?}");
                };
                batch.last_position = *position;
                batch.ids.push(id.clone());
                batch.objects.push(json.clone());
                bytes += json.len();
                if bytes >= BATCH_BYTES {
                    batch.has_more = true;
                    return Ok(Some(batch));
                }
            }
        }
    }

    pub fn remove(&self, batch: &Batch) -> Result<()> {
        let ids = Value::Text(serde_json::to_string(&batch.ids)?);
        let last = Value::Integer(batch.last_position);
        self.0.execute(DELETE, &[last, ids])?;
        Ok(())
    }
}
