const LABELS = { read: '95 % gets', put: 'puts', transaction: 'transactions' }
const BAR_PER_GAIN = 16

/**
 * Each round has the `operations` of one side, and what each node of the `large` cluster and of the
 * `controls` has used. Rounds are added up, because flushes and collections fall into only some.
 *
 * - *Efficiency* is the controls' CPU time, divided by that of the large cluster.
 * - The *gain* compares the rates at which the busiest node would use all of its core.
 */
export function project(rounds) {
  const operations = sum(rounds.map((round) => round.operations))
  const byNode = (clusterOf, figure) =>
    clusterOf(rounds[0]).map((_, node) => sum(rounds.map((round) => clusterOf(round)[node][figure])) / operations)
  const large = (figure) => byNode((round) => round.large, figure)
  const controls = (figure) => rounds[0].controls.map((_, i) => byNode((round) => round.controls[i], figure))
  const cpuOf = (nodes) => sum(nodes.map(({ cpuMicros }) => cpuMicros))
  const efficiencies = rounds.map((round) => cpuOf(round.controls.flat()) / cpuOf(round.large))
  return {
    efficiency: sum(controls('cpuMicros')) / sum(large('cpuMicros')),
    efficiencyMin: Math.min(...efficiencies),
    efficiencyMax: Math.max(...efficiencies),
    gain: sum(controls('cpuMicros').map((nodes) => Math.max(...nodes))) / Math.max(...large('cpuMicros')),
    cpuMicros: sum(large('cpuMicros')),
    controlCpuMicros: sum(controls('cpuMicros')),
    frames: sum(large('frames')),
    controlFrames: sum(controls('frames')),
    syncs: sum(large('syncs')),
    controlSyncs: sum(controls('syncs')),
  }
}

/** The chart in `RESULTS.md`. */
export function formatChart(rows, size) {
  const bar = (label, gain, block) =>
    `${label.padEnd(24)}${block.repeat(Math.round(gain * BAR_PER_GAIN))} ${gain.toFixed(1)}`
  return [
    'Throughput against three nodes, projected from the CPU time of the busiest node',
    '',
    bar('3 nodes', 1, '░'),
    ...rows.map(({ name, gain }) => bar(`${size} nodes, ${LABELS[name]}`, gain, '█')),
    bar('perfect scaling', size / 3, '░'),
  ].join('\n')
}

function sum(values) {
  return values.flat().reduce((a, b) => a + b, 0)
}
