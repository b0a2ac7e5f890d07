// Replaces the package `dotenv`. An image has no `.env` file, so there is nothing to load.

export const config = (): object => ({ parsed: {} });
export default { config };
