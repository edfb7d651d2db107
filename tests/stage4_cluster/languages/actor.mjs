// The same actions as actor.py, through the JavaScript module.
import { setTimeout as sleep } from "node:timers/promises";
import { LockLostError, Quintet } from "../../../docs/examples/quintet.mjs";

const [action, path, deadline, ...servers] = process.argv.slice(2);
const ms = deadline * 1000;
const client = new Quintet(servers, action === "read" && ms ? { timeoutMs: ms } : {});
const endOfInput = () => new Promise((resolve) => process.stdin.on("end", resolve).resume());
const recordTurn = (lock) => lock.transaction([{ do: "append", path: `turns/${path}`, text: "node " }]);

const actions = {
  read: async () => (await client.read(path))?.text ?? "missing",

  async burst() {
    for (let round = 0; round < 20; round++) await Promise.all(Array.from({ length: 16 }, () => client.read(path)));
  },

  async watch() {
    for await (const change of client.watch(path, 0)) console.log(change.what);
  },

  async lock() {
    const caller = new AbortController();
    endOfInput().then(() => caller.abort());
    await client.withLock(path, recordTurn, { leaseSeconds: 600, signal: ms ? AbortSignal.timeout(ms) : caller.signal });
  },

  overstay: () => actions.hold(600),

  async hold(leaseSeconds = 15) {
    const work = async (lock) => {
      console.log("holding");
      await endOfInput();
      await recordTurn(lock);
    };
    await client.withLock(path, work, { leaseSeconds });
  },

  overwrite: () => client.withLock(path, (lock) => lock.transaction([{ do: "write", path, text: "data" }])),

  update: () => client.withLock(path, () => client.update(path, () => "data")),

  misspell: () => client.withLock(path, recordTurn, { expires: 5 }),

  async contend() {
    const end = performance.now() + ms;
    let turns = 0;
    const compete = async (_, number) => {
      await sleep((number * 1000) / 15);
      while (performance.now() < end) {
        try {
          await client.withLock(path, () => sleep(100), { leaseSeconds: 600, signal: AbortSignal.timeout(2000) });
          turns++;
        } catch (error) {
          if (error.name !== "TimeoutError") throw error;
        }
      }
    };
    await Promise.all(Array.from({ length: 30 }, compete));
    return String(turns);
  },
};

try {
  console.log((await actions[action]()) ?? "done");
} catch (error) {
  const outcomes = { AbortError: "cancelled", TimeoutError: "timed out" };
  console.log(error instanceof LockLostError ? "lost" : (outcomes[error.name] ?? `error: ${error.message}`));
}
process.stdin.destroy(); // Nothing else may keep the process alive.
