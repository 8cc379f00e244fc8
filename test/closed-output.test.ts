import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { bin } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { runScript } from './support/run-script.ts'
import { afterTest, scratchDirectory, startCluster } from './support/scratch.ts'

function startWithoutReader(...args: string[]) {
  const child = spawn(process.execPath, [bin, ...args], { stdio: ['ignore', 'pipe', 'inherit'] })
  afterTest(() => void child.kill('SIGKILL'))
  child.stdout.destroy()
  return child
}

test('when nobody reads the output, backup follow goes on and kv watch ends', async () => {
  const node = (await startCluster({ nodes: 1 })).nodes[0]!
  const backups = join(scratchDirectory(), 'backups')
  const follow = startWithoutReader('backup', 'follow', backups, '--interval', '100ms', '--connect', node.peerAddress)
  const watch = startWithoutReader('kv', 'watch', '--initial', '--endpoint', node.url)
  const watchEnded = once(watch, 'exit')
  const saveAnother = async (): Promise<void> => {
    await node.fetch('/v1/kv/a', { method: 'PUT', body: '1' })
    const writtenAt = Date.now()
    await eventually('the write to be saved', async () => {
      if (follow.exitCode !== null) return true
      const { code, out } = await runScript(bin, ['backup', 'ls', backups, '--json'])
      return code === 0 && Date.parse(JSON.parse(out).periods.at(-1)?.to) >= writtenAt
    })
  }
  // The first round makes it print, and the second one shows that it has survived.
  await saveAnother()
  await saveAnother()
  expect(follow.exitCode).toBeNull()
  expect(await watchEnded).toEqual([0, null])
})
