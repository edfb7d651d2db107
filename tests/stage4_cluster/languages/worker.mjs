// The same work as worker.py, through the JavaScript module.
import { LockLostError, Quintet } from "../../../docs/examples/quintet.mjs";

const [name, ...servers] = process.argv.slice(2);
const client = new Quintet(servers, { timeoutMs: 120_000 });
const report = (...words) => console.log(words.join(" "));

async function deposit(lock) {
  const balance = await client.read("balance");
  if (await client.read(`freeze/${name}`)) process.kill(process.pid, "SIGSTOP");
  try {
    await lock.transaction([
      { do: "write", path: "balance", text: String(Number(balance.text) + 1) },
      { do: "append", path: "tokens", text: `${lock.token} ` },
    ]);
    report("deposited", lock.token);
  } catch (error) {
    if (!(error instanceof LockLostError)) throw error;
    report("fenced", lock.token);
  }
}

async function work() {
  for (let round = 0; (await client.read("stop")) === null; round++) {
    const counted = await client.change("POST", "/files/counter?incr=1");
    report("counted", counted.bytes);
    const item = `${name}.${round}`;
    await client.update("list", (text) => `${text ?? ""}${item} `);
    report("listed", item);
    try {
      await client.withLock("lock", deposit, { leaseSeconds: 2 });
    } catch (error) {
      if (!(error instanceof LockLostError)) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
}

async function watch() {
  for await (const change of client.watch("", 0)) {
    report("saw", change.version);
    if (change.path === "stop") break;
  }
}

await Promise.all([work(), watch()]);
