import cluster from 'node:cluster'
import fs from 'node:fs'
import { stat } from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { parentPort } from 'node:worker_threads'
import { open } from 'cordillera'

// Opens a directory in a process or a worker thread, and runs the commands that it is sent.

const db = open<string, number>(process.argv[2]!, { valueEncoding: 'json' })
const reply = (message: unknown) => (parentPort ? parentPort.postMessage(message) : process.send!(message))
const increment = () => db.transaction(async (tx) => tx.put('count', ((await tx.get('count')) ?? 0) + 1))
let isWriting = true
let writers: Promise<unknown>[] = []

const commands = {
  open: () => db.open(),
  increment,
  /** A conditional write would fail if it ran twice, and so would the next one if it were lost. */
  write: () => {
    writers = Array.from({ length: 16 }, async (_, writer) => {
      const key = `writer-${process.pid}-${writer}`
      for (let n = 0; isWriting; n++) {
        const { value, version } = (await db.getEntry(key)) ?? { value: 0, version: 0 }
        if (value !== n) throw new Error(`${key} is ${value} after ${n} writes`)
        await db.put(key, n + 1, { ifVersion: version })
      }
    })
  },
  /** Starts writes without waiting for earlier ones. */
  flood: () => {
    const timer = setInterval(() => (isWriting ? writers.push(db.put('flood', 1)) : clearInterval(timer)), 2)
  },
  /** Like a real disk, this keeps a request pending and sets no timer. */
  slowDisk: () => {
    const { writev } = fs
    const slowWritev = async (...args: Parameters<typeof writev>) => {
      for (const untilMs = Date.now() + 30; Date.now() < untilMs;) await stat('.')
      writev(...args)
    }
    Object.assign(fs, { writev: slowWritev })
    syncBuiltinESMExports()
  },
  close: async () => {
    isWriting = false
    await Promise.all(writers)
    await db.close()
  },
  /** Each worker increments the counter ten times, and exits without closing. */
  cluster: () => Promise.all([1, 2, 3].map(() => new Promise((resolve) => cluster.fork().on('exit', resolve)))),
}

if (cluster.isWorker) {
  for (let i = 0; i < 10; i++) await increment()
  cluster.worker!.disconnect()
} else {
  const channel = parentPort ?? process
  channel.on('message', async (command: keyof typeof commands) => reply((await commands[command]()) ?? null))
}
