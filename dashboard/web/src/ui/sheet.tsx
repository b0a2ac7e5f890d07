// A table whose cells wrap. On a narrow screen, each row becomes a list.
import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { number, visible } from "../core/format.ts";
import type { Entry, Sheet } from "../core/sheet.ts";
import { Button, Prose, Reference } from "./basics.tsx";

const PAGE_ROWS = 100;
/** The characters of a value that are shown. The YAML tab has all. */
const CHARACTERS_MAX = 4000;

export function SheetTable({ sheet: { title, columns, rows, note } }: { sheet: Sheet }): JSX.Element {
  const [limit, setLimit] = useState(PAGE_ROWS);
  return (
    <>
      {note && (
        <p>
          <Prose text={note} />
        </p>
      )}
      {rows.length > 0 && (
        <table class="sheet" aria-label={title}>
          <thead>
            <tr>
              {columns.map((name) => (
                <th key={name} scope="col">
                  {name}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.slice(0, limit).map((cells, row) => (
              <tr key={row}>
                {cells.map((cell, column) => (
                  <td key={column} data-column={columns[column]}>
                    {[cell].flat().map((entry, line) => entry && <div key={line}>{content(entry)}</div>)}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      )}
      {rows.length > limit && (
        <Button onClick={() => setLimit(limit + PAGE_ROWS)}>Show more of {number(rows.length)} rows</Button>
      )}
    </>
  );
}

function content(entry: Entry): ComponentChildren {
  if (typeof entry === "string") return visible(entry.length > CHARACTERS_MAX ? `${entry.slice(0, CHARACTERS_MAX)}…` : entry);
  if ("prose" in entry) return <Prose text={entry.prose} />;
  return (
    <>
      <Reference {...entry} />
      {entry.detail && `, ${visible(entry.detail)}`}
    </>
  );
}
