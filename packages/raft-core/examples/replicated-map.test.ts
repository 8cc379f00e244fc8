import { readFileSync } from 'node:fs'
import { expect, it, onTestFinished, vi } from 'vitest'
import { type MapMessage, ReplicatedMap } from './replicated-map.js'

const textOf = (path: string): string => readFileSync(new URL(path, import.meta.url), 'utf8')

/** Three replicas, of which the first leads and has set `k` to `old`. */
async function setUp() {
  const network: MapMessage[] = []
  const start = (id: number) => new ReplicatedMap(id, [1, 2, 3], (message) => network.push(structuredClone(message)))
  const all = [start(1), start(2), start(3)] as const
  /** Runs some replicas for 50 ticks, and returns the messages that did not reach one of them. */
  const run = (running: readonly ReplicatedMap[] = all): MapMessage[] => {
    const undelivered: MapMessage[] = []
    for (let tick = 0; tick < 50; tick++) {
      for (const message of network.splice(0)) {
        const target = running.find(({ id }) => id === message.to)
        if (target === undefined) undelivered.push(message)
        else target.receive(message)
      }
      for (const replica of running) replica.tick()
    }
    return undelivered
  }
  const finish = <T>(call: Promise<T>, running?: readonly ReplicatedMap[]): Promise<T> => {
    run(running)
    return call
  }
  const [first, ...others] = all
  first.group.campaign()
  run()
  await finish(first.set('k', 'old'))
  return { network, first, others, run, finish, successor: () => others.find(({ group }) => group.role === 'leader')! }
}

it('the README shows the code and the output of the example', async () => {
  const readme = textOf('../README.md')
  const unindented = (text: string): string => text.replace(/^ +/gm, '')
  const blocks = Array.from(readme.matchAll(/^```ts\n(.*?)^```$/gms), ([, code]) => unindented(code!))
  expect(blocks).toHaveLength(2)
  for (const block of blocks) expect(unindented(textOf('replicated-map.ts'))).toContain(block)

  const log = vi.spyOn(console, 'log').mockImplementation(() => {})
  onTestFinished(() => log.mockRestore())
  await import('./failover.js')
  expect(log.mock.calls.join('\n')).toBe(/^\$ npm run .*?\n(.*?)\n```/ms.exec(readme)![1])
})

it('late replies to an earlier read do not confirm the read of a deposed leader', async () => {
  const { first, others, run, finish, successor } = await setUp()
  const earlier = first.get('k')
  const replies = run(others).filter(({ kind }) => kind === 'read-reply')
  await finish(successor().set('k', 'new'), others)
  const later = first.get('k')
  for (const reply of replies) first.receive(reply)
  expect(await earlier).toBe('old')
  await expect(finish(later)).rejects.toThrow('refused: not-leader')
})

it('peers in a later term do not confirm a read', async () => {
  const { first, others, run, finish } = await setUp()
  run(others)
  const read = first.get('k')
  for (const message of run(others)) if (message.kind === 'read-reply') first.receive(message)
  await expect(finish(read)).rejects.toThrow('refused: not-leader')
})

it('a read survives the loss of its requests', async () => {
  const { network, first, finish } = await setUp()
  const read = first.get('k')
  network.length = 0
  expect(await finish(read)).toBe('old')
})

it.each([
  ['is lost', 'old'],
  ['is committed by the next leader', 'new'],
])('the write of a deposed leader has an unknown outcome if it %s', async (_, value) => {
  const { network, first, others, run, finish, successor } = await setUp()
  const write = first.set('k', 'new')
  if (value === 'old') network.length = 0
  run(others)
  await expect(finish(write, [first])).rejects.toThrow('outcome unknown')
  expect(await finish(successor().get('k'))).toBe(value)
})
