import { fork } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect } from 'vitest'
import type { NodeProcess } from '../../tools/local-cluster.js'
import { compiled } from '../../tools/paths.js'
import { eventually } from './eventually.js'
import { afterTest } from './scratch.js'
import { sized } from './sized.js'

export const CLIENT_SCRIPT = fileURLToPath(compiled('test/support/upgrade-client.ts'))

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
