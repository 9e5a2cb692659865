// The shop's points service. It joins its caller's transaction over HTTP.
import { readFileSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { buffer } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import { parseArgs } from "node:util";
import Database from "libsql";
import { enter, isSigned, RefusedError, type Op } from "./fence.js";
import { transact } from "./sqlite.js";

interface Award {
  order: number;
  customer: string;
  points: number;
}

interface Enlisted {
  branch: string;
  receipt?: string;
}

const ACTION = "points-award";
const WORK = {
  try: "UPDATE points SET reserved = reserved + ?1 WHERE customer = ?2",
  confirm: "UPDATE points SET points = points + ?1, reserved = reserved - ?1 WHERE customer = ?2",
  cancel: "UPDATE points SET reserved = reserved - ?1 WHERE customer = ?2",
};
const MAX_BODY = 1 << 16;

const text = { type: "string" } as const;
const { listen, coordinator, database, "secret-file": secretFile } = parseArgs({
  options: { listen: text, coordinator: text, database: text, "secret-file": text },
}).values;
if (!listen || !coordinator || !database || !secretFile) {
  throw new Error("--listen, --coordinator, --database and --secret-file are required");
}
const [secret = ""] = readFileSync(secretFile, "utf8").trim().split(/\s/);
const db = new Database(database);
db.exec("PRAGMA busy_timeout = 30000");

/** Adds a branch to the transaction. call is the header Qiao-Call. */
async function enlist(xid: string, call: string, award: Award): Promise<Enlisted> {
  const url = `http://${listen}/tcc`;
  for (let attempt = 1; attempt <= 5; attempt++) {
    const response = await fetch(`http://${coordinator}/api/v2/transactions/${encodeURIComponent(xid)}/branches`, {
      method: "POST",
      headers: {
        "Content-Type": "application/json",
        "Qiao-Application": "shop-points",
        // If our caller repeats its request, it gets the same branch, and the fence skips the try.
        "Idempotency-Key": `award-${award.order}`,
      },
      body: JSON.stringify({ action: ACTION, confirm: url, cancel: url, body: award, call }),
      signal: AbortSignal.timeout(30_000),
    }).catch(() => undefined);
    if (response) {
      const answer = (await response.json()) as Enlisted & { message?: string };
      if (response.ok) return answer;
      if (response.status !== 429 && response.status !== 503) throw new Error(answer.message);
    }
    await setTimeout(200 * attempt);
  }
  throw new Error("the coordinator is unavailable");
}

/** Commits the fence's record and the work together, or neither. */
function run(op: Op, xid: string, branch: string, award: Award): Promise<void> {
  return transact(db, async (tx) => {
    if ((await enter(tx, op, xid, branch, ACTION)) && !(await tx.execute(WORK[op], [award.points, award.customer]))) {
      throw new RefusedError("the points service does not know the customer");
    }
  });
}

async function route(request: IncomingMessage, response: ServerResponse): Promise<number> {
  const header = (name: string): string => String(request.headers[name] ?? "");
  if (!header("content-length")) return 411;
  if (Number(header("content-length")) > MAX_BODY) return 413;
  const body = await buffer(request);
  const award = JSON.parse(body.toString()) as Award;
  if (request.url === "/award") {
    const xid = header("tx_xid");
    if (!xid) return 400;
    const { branch, receipt } = await enlist(xid, header("qiao-call"), award);
    await run("try", xid, branch, award);
    if (receipt) response.setHeader("Qiao-Receipt", receipt);
    return 200;
  }
  if (request.url !== "/tcc") return 404;
  if (!isSigned(secret, request.headers, request.url, body)) return 401;
  await run(header("qiao-op") as Op, header("qiao-xid"), header("qiao-branch"), award);
  return 200;
}

const address = new URL(`http://${listen}`);
createServer((request, response) => {
  route(request, response).then(
    (status) => response.writeHead(status).end(),
    (error: unknown) => response.writeHead(error instanceof RefusedError ? 409 : 500).end(String(error)),
  );
}).listen(Number(address.port), address.hostname);
process.stdin.resume().on("end", () => process.exit()); // the shop holds the other end
