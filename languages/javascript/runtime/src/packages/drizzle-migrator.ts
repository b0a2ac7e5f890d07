// Replaces the module with which Drizzle reads migration files. The build has read them with the original.

export function readMigrationFiles({
  migrationsFolder,
}: {
  migrationsFolder: string;
}): unknown {
  const folders: Record<string, unknown> = JSON.parse($dhowMigrations());
  const name = migrationsFolder.replace(/^\.?\/|\/$/g, "");
  if (Object.hasOwn(folders, name)) return folders[name];
  const known = Object.keys(folders).map((it) => `\`${it}\``);
  throw new Error(
    `the image has no migrations in \`${migrationsFolder}\`: the build found ${known.join(", ") || "no `meta/_journal.json`"}`,
  );
}
