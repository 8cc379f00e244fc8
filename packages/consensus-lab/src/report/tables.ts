import { explore } from '../checks/explore.js'
import { BROKEN_PROTOCOLS, BROKEN_RULES } from '../checks/planted-bugs.js'
import { runRandomFaults } from '../checks/random-faults.js'
import { breaksAgreement } from '../checks/staged-faults.js'
import { PROTOCOLS } from '../protocols/protocols.js'
import type { Protocol } from '../protocols/replica.js'
import type { WorldOptions } from '../world/simulated-world.js'
import { ALTERNATIVE_ROWS } from './alternative-rows.js'
import { PROTOCOL_ROWS } from './protocol-rows.js'

/** Rows of cells. The first row is the header. */
export type Table = string[][]

const replay = (row: string, seed: number) => `--row ${row} --seed ${seed}`

export async function protocolTable(
  options: WorldOptions,
  rows = Object.keys(PROTOCOL_ROWS),
  protocols: readonly Protocol[] = PROTOCOLS,
): Promise<Table> {
  const table = [['5 nodes, unless stated', ...protocols.map(({ name }) => name), 'replay']]
  for (const row of rows) {
    const columns: Record<string, string>[] = []
    for (const protocol of protocols) {
      options.onEvent?.({ text: `== ${protocol.name}` })
      columns.push(await PROTOCOL_ROWS[row]!(protocol, options))
    }
    for (const label of Object.keys(columns[0]!)) {
      table.push([label, ...columns.map((cells) => cells[label]!), replay(row, options.seed)])
    }
  }
  return table
}

export async function alternativeTable(options: WorldOptions, rows = Object.keys(ALTERNATIVE_ROWS)): Promise<Table> {
  const table = [['alternative', 'what it gains', 'what it gives up', 'replay']]
  for (const row of rows) {
    const { name, gains, prices } = await ALTERNATIVE_ROWS[row]!(options)
    table.push([name, gains.join(' '), prices.join(' '), replay(row, options.seed)])
  }
  return table
}

/** The exhaustive search of correct Paxos, and the check that catches each planted bug. */
export async function checkTable(): Promise<Table> {
  const table = [['code', 'check', 'result']]
  const search = 'all states of 3 acceptors, 3 ballots'
  const { states, choosable, violation } = explore(3)
  table.push([
    'Paxos as it is',
    search,
    violation ?? `holds in ${states.toLocaleString('en-US')} states, and ${choosable.size} values can win`,
  ])
  for (const rules of BROKEN_RULES) {
    const { violation } = explore(3, rules)
    table.push([rules.name, search, violation === undefined ? 'MISSED' : `caught: ${violation}`])
  }
  for (const bug of BROKEN_PROTOCOLS) {
    const isCaught = await breaksAgreement(bug, bug.fault, 1)
    table.push([bug.name, bug.fault.name, isCaught ? 'caught: agreement violated' : 'MISSED'])
  }
  return table
}

/** The rarest bug takes a few hundred seeds. */
const BUG_SEEDS_MAX = 10_000

/** The first seed whose random faults expose each planted bug. */
export async function huntTable(): Promise<Table> {
  const table = [['code', 'check', 'result']]
  for (const bug of BROKEN_PROTOCOLS) table.push([bug.name, 'random faults', await hunt(bug)])
  return table
}

/** Only the checker counts here. Some seeds trip an assertion before it can see anything. */
async function hunt(protocol: Protocol): Promise<string> {
  for (let seed = 1; seed <= BUG_SEEDS_MAX; seed++) {
    const [violation] = (await runRandomFaults(protocol, { seed })).violations
    const property = violation?.split(':')[0] ?? 'assertion'
    if (property !== 'assertion') return `caught in seed ${seed}: ${property} violated`
  }
  return 'MISSED'
}

export function toMarkdown([header, ...rows]: Table): string {
  const lines = [header!, header!.map(() => '---'), ...rows]
  return lines.map((cells) => `| ${cells.map((cell) => cell.replace(/^--row.*/, '`$&`')).join(' | ')} |`).join('\n')
}

const CELL_WIDTH_MAX = 52

/** Aligns the columns for a terminal, and wraps long cells. */
export function toText(table: Table): string {
  const line = new RegExp(`\\S.{0,${CELL_WIDTH_MAX - 1}}(?= |$)`, 'g')
  const lines = table.flatMap((cells) => {
    const wrapped = cells.map((cell) => cell.match(line) ?? [])
    const height = Math.max(...wrapped.map((parts) => parts.length))
    return Array.from({ length: height }, (_, at) => wrapped.map((parts) => parts[at] ?? ''))
  })
  const widths = table[0]!.map((_, column) => Math.max(...lines.map((cells) => cells[column]!.length)))
  return lines
    .map((cells) =>
      cells
        .map((cell, column) => cell.padEnd(widths[column]!))
        .join('  ')
        .trimEnd(),
    )
    .join('\n')
}
