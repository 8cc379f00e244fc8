import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.ts'
import { eventually } from './eventually.ts'
import { afterTest } from './scratch.ts'
import { sized } from './sized.ts'

export const CLIENT_SCRIPT = fileURLToPath(new URL('upgrade-client.ts', import.meta.url))

/** Returns a function that waits for more rounds, and fails if any request has failed. */
export function startClient(nodes: readonly NodeProcess[], execArgv: string[], script = CLIENT_SCRIPT) {
  const addresses = nodes.map((node) => node.peerAddress)
  const child = fork(script, addresses, { execArgv })
  afterTest(() => void child.kill('SIGKILL'))
  let rounds = 0
  child.on('message', () => rounds++)
  return async (): Promise<void> => {
    const wanted = rounds + sized(4, 10)
    await eventually('more rounds of the client', () => rounds >= wanted || child.exitCode !== null)
    expect(child.exitCode).toBeNull()
  }
}
