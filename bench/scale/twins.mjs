import { join } from 'node:path'
import { makeRunDirectory } from '../support/run-directory.mjs'
import { formatRows } from '../support/summary.mjs'
import { PlacedCluster } from './placed-cluster.mjs'
import { formatChart, project } from './projection.mjs'
import { concurrencyOf, fill, openStore, WORKLOADS } from './workloads.mjs'

/**
 * The ranges of each three nodes by key prefix, leader first. Reads gain from a leader on every
 * node. Puts do not, because each of the three stores every write anyway.
 */
const RANGES = { m: ['012', '120', '201'], s: ['012'] }
const PREFIXES = { read: 'm', transaction: 'm', put: 's' }
/** The system range by cluster size. Like placement, it avoids the leaders of the puts. */
const SYSTEM_RANGES = { 3: [1, 2, 0], 6: [1, 2, 4, 5, 3], 9: [1, 2, 4, 5, 7] }
const DISTURBED_ROUNDS_MAX = 5
const COLUMNS = [
  ['', 'name'],
  ['efficiency', 'efficiency', 2],
  ['min', 'efficiencyMin', 2],
  ['max', 'efficiencyMax', 2],
  ['gain', 'gain', 2],
  ['CPU µs/op', 'cpuMicros', 1],
  ['control', 'controlCpuMicros', 1],
  ['frames/op', 'frames', 3],
  ['control', 'controlFrames', 3],
  ['syncs/op', 'syncs', 3],
  ['control', 'controlSyncs', 3],
]

/**
 * Runs one large cluster beside a *control*: as many nodes in independent clusters of three, which
 * scale perfectly by construction. Both sides have the same ranges and keys per node.
 *
 * The sides take turns to get a *wave* of calls, all sent at once. So the size of a batch does not
 * depend on the machine's speed, and both sides share its noise.
 */
export async function compareTwins(flags) {
  const size = Number(flags.nodes)
  const directory = makeRunDirectory(flags.data)
  console.log(`starting ${2 * size} nodes`)
  const sizes = [size, ...Array(size / 3).fill(3)]
  const subjects = await Promise.all(sizes.map((nodes, i) => startSubject(join(directory, `${i}`), nodes, flags.keys)))
  const rows = []
  for (const name of flags.workloads) rows.push({ name, ...project(await measure(subjects, name, flags)) })
  await Promise.all(subjects.map(({ store }) => store.close()))
  await Promise.all(subjects.map(({ cluster }) => cluster.close()))
  console.log(`\n${formatRows(rows, COLUMNS)}\n\n${formatChart(rows, size)}`)
}

async function startSubject(directory, size, keyCount) {
  const groups = Array.from({ length: size / 3 }, (_, group) => group)
  const ranges = groups.flatMap((group) =>
    Object.entries(RANGES).flatMap(([prefix, sets]) =>
      sets.map((set, i) => ({
        start: group + prefix + hexAt(i / sets.length),
        nodes: [...set].map((digit) => 3 * group + Number(digit)),
      })),
    ),
  )
  const cluster = await PlacedCluster.start(directory, size)
  await cluster.arrange(SYSTEM_RANGES[size], ranges)
  const store = openStore([cluster.nodes[0].peerAddress])
  const keys = {}
  for (const prefix of Object.keys(RANGES)) {
    keys[prefix] = (await Promise.all(groups.map((group) => fill(store, group + prefix, keyCount)))).flat()
  }
  return { cluster, store, keys, groups: groups.length }
}

/** Returns the rounds for {@link project}. One in which a leader has changed is repeated. */
async function measure(subjects, workload, flags) {
  const calls = concurrencyOf(workload, flags.calls)
  const waveTo = ({ store, keys, groups }) =>
    Array.from({ length: groups * calls }, (_, n) => WORKLOADS[workload](store, keys[PREFIXES[workload]], n))
  const sendWaves = async (count) => {
    for (let wave = 0; wave < count; wave++) {
      await Promise.all(waveTo(subjects[0]))
      await Promise.all(subjects.slice(1).flatMap(waveTo))
    }
  }
  console.log(`warm-up  ${workload}`)
  await sendWaves(flags.warmup)
  const rounds = []
  for (let disturbed = 0; rounds.length < flags.rounds; ) {
    await Promise.all(subjects.map(({ cluster }) => cluster.restoreLayout()))
    const meters = await Promise.all(subjects.map(({ cluster }) => cluster.startMeter()))
    await sendWaves(flags.waves)
    const [large, ...controls] = await Promise.all(meters.map((stop) => stop()))
    if ([large, ...controls].flat().every(({ leaderChanges }) => leaderChanges === 0)) {
      rounds.push({ operations: flags.waves * calls * controls.length, large, controls })
      const { efficiency, gain } = project(rounds)
      console.log(
        `round ${rounds.length}  ${workload}: efficiency ${efficiency.toFixed(2)}, gain ${gain.toFixed(2)} so far`,
      )
    } else if (++disturbed > DISTURBED_ROUNDS_MAX) throw new Error('Leaders keep changing. Use a quieter machine.')
  }
  return rounds
}

function hexAt(fraction) {
  return Math.floor(fraction * 0x10000)
    .toString(16)
    .padStart(4, '0')
}
