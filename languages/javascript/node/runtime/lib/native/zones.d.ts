/** Returns the usual spelling of a zone's name, which the other functions need. */
export function find(name: string): string | undefined;
export function offset_seconds(zone: string, timeMs: number): number;
export function abbreviation(zone: string, timeMs: number): string | undefined;
export function set_local(zone: string): void;
