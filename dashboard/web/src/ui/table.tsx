// A table that renders only the rows in view.
import type { ComponentChildren, JSX } from "preact";
import { useMemo, useState } from "preact/hooks";
import { compare } from "../core/format.ts";

/** The height of a row, as in the style sheet. */
const ROW_PX = 40;
const OVERSCAN_ROWS = 10;

export interface Column<T> {
  name: string;
  /** In pixels. A column that grows takes this as its minimum. */
  width: number;
  grow?: boolean;
  numeric?: boolean;
  /** Hides the column on a narrow screen. */
  minor?: boolean;
  /** Hides the column unless the screen is wide. */
  extra?: boolean;
  cell(row: T): ComponentChildren;
  sort?(row: T): string | number;
}

interface Props<T> {
  label: string;
  columns: Column<T>[];
  rows: T[];
  rowKey(row: T): string;
}

export function Table<T>({ label, columns, rows, rowKey }: Props<T>): JSX.Element {
  const [top, setTop] = useState(0);
  const [order, setOrder] = useState<{ name: string; sign: number }>();
  const sort = columns.find(({ name }) => name === order?.name)?.sort;
  const sorted = useMemo(() => {
    if (!sort || !order) return rows;
    const keyed = rows.map((row) => ({ row, key: sort(row) }));
    return keyed.sort((a, b) => order.sign * compare(a.key, b.key)).map(({ row }) => row);
  }, [rows, sort, order]);
  const size = Math.ceil(Math.max(innerHeight, screen.height) / ROW_PX) + 2 * OVERSCAN_ROWS;
  const first = Math.max(0, Math.min(top - OVERSCAN_ROWS, rows.length - size));
  const shown = sorted.slice(first, first + size);
  const style = ({ numeric, minor, extra }: Column<T>): string =>
    [numeric && "numeric", minor && "minor", extra && "extra"].filter(Boolean).join(" ");
  const width = (list: Column<T>[]): string => `${list.reduce((sum, column) => sum + column.width, 0)}px`;
  const usual = columns.filter(({ extra }) => !extra);
  const spacer = (height: number): JSX.Element | false =>
    height > 0 && (
      <tbody aria-hidden="true" style={{ height: `${height * ROW_PX}px` }}>
        <tr />
      </tbody>
    );
  return (
    <div class="table card" tabIndex={0} onScroll={(event) => setTop(Math.floor(event.currentTarget.scrollTop / ROW_PX))}>
      <table
        aria-label={label}
        aria-rowcount={rows.length + 1}
        style={{ "--wide": width(usual), "--narrow": width(usual.filter(({ minor }) => !minor)) }}
      >
        <thead>
          <tr aria-rowindex={1}>
            {columns.map((column) => {
              const sign = order?.name === column.name ? order.sign : 0;
              return (
                <th
                  key={column.name}
                  scope="col"
                  class={style(column)}
                  style={column.grow ? undefined : { width: `${column.width}px` }}
                  aria-sort={sign ? (sign > 0 ? "ascending" : "descending") : undefined}
                >
                  {column.sort ? (
                    <button
                      type="button"
                      onClick={() => setOrder(sign < 0 ? undefined : { name: column.name, sign: sign ? -1 : 1 })}
                    >
                      {column.name}
                    </button>
                  ) : (
                    column.name
                  )}
                </th>
              );
            })}
          </tr>
        </thead>
        {spacer(first)}
        <tbody key="rows">
          {shown.map((row, index) => (
            <tr key={rowKey(row)} aria-rowindex={first + index + 2}>
              {columns.map((column) => {
                const content = column.cell(row);
                return (
                  <td
                    key={column.name}
                    class={style(column)}
                    title={typeof content === "string" && content.length > 12 ? content : undefined}
                  >
                    {content}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
        {spacer(rows.length - first - shown.length)}
      </table>
    </div>
  );
}
