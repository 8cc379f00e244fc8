import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { open } from 'cordillera'
import { type SimulatedMachine, type SimulateOptions, type Simulation, simulate } from 'cordillera/simulate'
import { expect, test } from 'vitest'
import { inRealTime, type Outage, runLifecycle, type Target } from './support/lifecycle-model.ts'
import { forkOwner, scratchDirectory } from './support/scratch.ts'

/**
 * Calls stay truthful while an application opens, aborts and closes; see `lifecycle-model.ts`.
 * `CORDILLERA_SEEDS=1..1000` runs other seeds, and two more tests.
 */

const HAS_SEEDS = Boolean(process.env.CORDILLERA_SEEDS)
const OPTIONS = { timeout: HAS_SEEDS ? 3 * 3_600_000 : 180_000 }
/** A call on a cluster is retried for 30 s, and may first have to wait for `open()`. */
const VIRTUAL = {
  pausesMs: [1, 1, 2, 3, 5, 10, 50, 300, 2_000, 12_000],
  deadlineMs: 35_000,
  atOnceMs: 10,
  givesUp: 'after an outage',
} as const

function outageOf(name: string, nodes: readonly SimulatedMachine[], how: 'kill' | 'losePower' | 'pause'): Outage {
  return {
    name,
    begin: () => nodes.map((node) => node[how]()),
    end: () => nodes.map((node) => (how === 'pause' ? node.resume() : node.start())),
  }
}

function clientOf(sim: Simulation): Target {
  const { nodes } = sim
  const total = { ...outageOf('all nodes are killed', nodes, 'kill'), totalAfterMs: 100 }
  const others = [
    outageOf('all nodes lose power', nodes, 'losePower'),
    outageOf('all nodes are paused', nodes, 'pause'),
    outageOf('two nodes are killed', nodes.slice(1), 'kill'),
    outageOf('one node is killed', nodes.slice(0, 1), 'kill'),
  ]
  return {
    ...VIRTUAL,
    create: () => sim.connect(),
    outages: [total, total, total, ...others],
    calmDown: () => sim.heal().then(() => sleep(5_000)),
  }
}

function memberOf(sim: Simulation): Target {
  const [own, ...peers] = sim.nodes
  const outages = [outageOf('the peers are killed', peers, 'kill'), outageOf('the peers are paused', peers, 'pause')]
  return { ...clientOf(sim), create: () => own!.open(), outages }
}

async function inVirtualTime(options: SimulateOptions, targetOf: (sim: Simulation) => Target): Promise<void> {
  const outcomes = new Set<string | undefined>()
  await simulate({ faults: [], timeoutMs: 3_600_000, ...options }, async (sim) => {
    for (const { outcome } of await runLifecycle(targetOf(sim), sim.seed)) outcomes.add(outcome)
  })
  if (!HAS_SEEDS) expect(outcomes).toContain('LEVEL_ABORTED')
}

test('connect() tells the truth through outages', OPTIONS, () => inVirtualTime({ seeds: '1..3' }, clientOf))

test.runIf(HAS_SEEDS)('connect() tells the truth through random faults', OPTIONS, () =>
  inVirtualTime({ faults: ['network', 'crash', 'ranges'] }, (sim) => ({
    ...clientOf(sim),
    outages: [],
    givesUp: 'at any time',
  })),
)

test.runIf(HAS_SEEDS)('a member tells the truth while it has no quorum', OPTIONS, () => inVirtualTime({}, memberOf))

test('a long line of transactions ends within 70 s of an outage', OPTIONS, () =>
  simulate({ faults: [], seeds: '1..2' }, async (sim) => {
    const db = sim.connect()
    const raise = () => db.transaction(async (tx) => tx.put('total', String(Number((await tx.get('total')) ?? 0) + 1)))
    const calls = Array.from({ length: 30 }, raise)
    await Promise.any(calls)
    await sleep(50)
    for (const node of sim.nodes.slice(1)) node.kill()
    const startMs = performance.now()
    const failures = (await Promise.allSettled(calls)).filter(({ status }) => status === 'rejected')
    expect(failures.length).toBeGreaterThan(10)
    expect(performance.now() - startMs).toBeLessThan(70_000)
  }),
)

test('open() tells the truth', OPTIONS, async () => {
  const location = scratchDirectory()
  await inRealTime(2, () => ({ create: () => open(location), outages: [] }))
})

test('a sharer tells the truth while its owner stops and leaves', OPTIONS, async () => {
  const location = scratchDirectory()
  const owner = forkOwner(location)
  const ask = (command: string) => owner.send(command) && once(owner, 'message')
  const outages: Outage[] = [{ name: 'the owner has closed', begin: () => ask('close'), end: () => ask('open') }]
  if (process.platform !== 'win32')
    outages.push({ name: 'the owner is stopped', begin: () => owner.kill('SIGSTOP'), end: () => owner.kill('SIGCONT') })
  await inRealTime(2, async () => {
    // Only an owner can finish this while no other process has the directory open.
    await ask('increment')
    return { create: () => open(location), outages }
  })
})
