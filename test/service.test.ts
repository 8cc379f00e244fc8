import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { request } from 'node:http'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { expect, test } from 'vitest'
import { freePorts, LocalCluster } from '../tools/local-cluster.ts'
import { guideBlocks } from './support/manifests.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const repository = fileURLToPath(new URL('..', import.meta.url))
const LONG_TIMEOUT = { timeout: 60_000 }

async function startService(peer: string) {
  const [port] = await freePorts(1)
  const args = ['--input-type=module', '-e', guideBlocks('applications.md', 'The example')[0]!]
  const child = spawn(process.execPath, args, {
    cwd: repository,
    env: { ...process.env, PEERS: peer, PORT: `${port}` },
  })
  const exited = once(child, 'close')
  afterTest(async () => void (child.kill('SIGKILL') && (await exited)))
  let printed = ''
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (data) => (printed += data))
  const untilPrinted = (line: string) => expect.poll(() => printed, LONG_TIMEOUT).toContain(line)
  await untilPrinted('Listening')

  /** `begun` resolves once the service handles the request, which it shows with 100 Continue. */
  const send = (path: string, idempotencyKey?: string, method = 'GET') => {
    const post = { method: 'POST', headers: { 'idempotency-key': idempotencyKey, expect: '100-continue' } }
    const sent = request(`http://127.0.0.1:${port}${path}`, idempotencyKey === undefined ? { method } : post).end()
    const answer = once(sent, 'response').then(async ([reply]) => `${reply.statusCode} ${(await text(reply)).trim()}`)
    return Object.assign(answer, { begun: new Promise((resolve) => sent.once('continue', resolve)) })
  }
  const untilReady = () => expect.poll(() => send('/ready'), LONG_TIMEOUT).toBe('200 ready')
  const terminate = () => child.kill('SIGTERM') && untilPrinted('Stopping')
  return { send, untilReady, terminate, exited, printed: () => printed }
}

test('the service of "Run it in an application" starts, times out and stops as the guide says', async () => {
  const cluster = await LocalCluster.create({ directory: scratchDirectory(), nodes: 1 })
  afterTest(() => cluster.close())
  const node = cluster.nodes[0]!
  const [first, second] = await Promise.all([startService(node.peerAddress), startService(node.peerAddress)])

  // The cluster is late. The write is dropped, so the later ones count from 1.
  const early = await Promise.all([first.send('/live'), first.send('/ready'), first.send('/ada', 'dropped')])
  expect(early).toEqual(['200 live', '503 LEVEL_ABORTED', '503 LEVEL_ABORTED'])
  await cluster.start()
  await Promise.all([first.untilReady(), second.untilReady()])
  expect([await first.send('/ada', 'a'), await second.send('/ada', 'a')]).toEqual(['200 1', '200 1'])

  // The node stalls with a write in its socket, and the caller repeats it through the other instance.
  process.kill(node.pid, 'SIGSTOP')
  expect(await first.send('/ada', 'b')).toBe('504 OUTCOME_UNKNOWN')
  process.kill(node.pid, 'SIGCONT')
  await Promise.all([first.untilReady(), second.untilReady()])
  expect([await second.send('/ada', 'b'), await first.send('/ada')]).toEqual(['200 2', '200 2'])

  // One transaction too many is refused at once, and the others refund the credit only once.
  await first.send('/grace', 'a')
  process.kill(node.pid, 'SIGSTOP')
  const refunds = Array.from({ length: 33 }, () => first.send('/grace', undefined, 'DELETE'))
  expect(await Promise.race(refunds)).toBe('503 OVERLOADED')
  process.kill(node.pid, 'SIGCONT')
  await Promise.all(refunds)
  expect([await first.send('/grace', undefined, 'DELETE'), await first.send('/grace')]).toEqual(['200 1', '200 0'])

  // A request that has begun before SIGTERM still succeeds.
  process.kill(node.pid, 'SIGSTOP')
  const pending = first.send('/ada', 'c')
  await pending.begun
  await first.terminate()
  process.kill(node.pid, 'SIGCONT')
  expect([await pending, await first.exited]).toEqual(['200 3', [0, null]])

  // In an outage, `close()` does not wait for aborted calls. It would warn of that after 10 s.
  await node.kill()
  expect(await second.send('/ready')).toBe('503 LEVEL_ABORTED')
  const doomed = second.send('/ada', 'd')
  await doomed.begun
  await second.terminate()
  expect([await doomed, await second.exited]).toEqual([expect.stringMatching(/^50[34] /), [0, null]])
  expect(second.printed()).not.toContain('close()')
})
