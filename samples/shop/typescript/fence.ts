// A fence and a signature check for Qiao's participants. Copy this file.
//
// The table is in script/client/tcc/db. The SQL is SQLite's. For PostgreSQL write $1, $2, … for ?.
// For MySQL write INSERT IGNORE without ON CONFLICT, and end the SELECT with FOR UPDATE.
import { createHmac, timingSafeEqual } from "node:crypto";
import type { IncomingHttpHeaders } from "node:http";

export type Op = "try" | "confirm" | "cancel";

/** A local transaction of your database driver. */
export interface Transaction {
  /** Returns the number of changed rows. */
  execute(sql: string, values: unknown[]): Promise<number>;
  /** Returns the first row, if there is one. */
  first(sql: string, values: unknown[]): Promise<Record<string, unknown> | undefined>;
}

/** The call can never succeed: answer 409. */
export class RefusedError extends Error {}

const [TRIED, CONFIRMED, CANCELLED, SUSPENDED] = [1, 2, 3, 4];
const REPEATS = { try: [TRIED, CONFIRMED], confirm: [CONFIRMED], cancel: [CANCELLED, SUSPENDED] };

/** Records a call, and returns whether to do its work, in the same local transaction. */
export async function enter(tx: Transaction, op: Op, xid: string, branch: string, action: string): Promise<boolean> {
  const key = [xid, BigInt(branch)]; // a number would lose the last digits
  const insert = `INSERT INTO tcc_fence_log (xid, branch_id, action_name, status, gmt_create, gmt_modified)
    VALUES (?, ?, ?, ?, CURRENT_TIMESTAMP, CURRENT_TIMESTAMP) ON CONFLICT DO NOTHING`;
  const update = `UPDATE tcc_fence_log SET status = ?, gmt_modified = CURRENT_TIMESTAMP
    WHERE xid = ? AND branch_id = ? AND status = ?`;
  if (op !== "confirm" && (await tx.execute(insert, [...key, action, op === "try" ? TRIED : SUSPENDED]))) {
    return op === "try"; // a cancel that comes first keeps a late try out
  }
  if (op !== "try" && (await tx.execute(update, [op === "confirm" ? CONFIRMED : CANCELLED, ...key, TRIED]))) {
    return true;
  }
  const row = await tx.first("SELECT status FROM tcc_fence_log WHERE xid = ? AND branch_id = ?", key);
  const status = Number(row?.status);
  if (REPEATS[op].includes(status)) return false;
  if (!row || status === TRIED) throw new Error(`branch ${branch} has not been tried yet`); // it is called again
  throw new RefusedError(`cannot ${op} branch ${branch}: it has ended otherwise`);
}

/** Returns whether a call is the coordinator's. target is the path and query as they were enlisted. */
export function isSigned(secret: string, headers: IncomingHttpHeaders, target: string, body: Buffer): boolean {
  const header = (name: string): string => String(headers[`qiao-${name}`] ?? "");
  const text = [...["timestamp", "xid", "branch", "op", "action"].map(header), target, ""].join("\n");
  const want = Buffer.from("v1=" + createHmac("sha256", secret).update(text).update(body).digest("hex"));
  const signatures = header("signature").split(" ").map((given) => Buffer.from(given));
  const matches = secret !== "" && signatures.some((s) => s.length === want.length && timingSafeEqual(s, want));
  return matches && Math.abs(Date.now() / 1000 - Number(header("timestamp"))) <= 300;
}
