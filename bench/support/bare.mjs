import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { cpuSecondsOf } from '../../tools/local-cluster.mjs'

/** Starts the baseline server in a child process. */
export async function startBare() {
  const child = fork(fileURLToPath(new URL('bare-server.mjs', import.meta.url)))
  const { port } = await new Promise((done, failed) => child.once('message', done).once('exit', failed))
  return {
    url: `http://127.0.0.1:${port}`,
    cpuSeconds: () => cpuSecondsOf(child.pid),
    stop: () => child.kill(),
  }
}
