import { readFileSync, writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import * as lab from '@cordillera/consensus-lab'
import { ROOT } from './paths.ts'

/** `npm run lab`. Exits with 1 if a check fails, and with 2 for bad arguments. */
const PROTOCOL_ROWS = Object.keys(lab.PROTOCOL_ROWS)
const ALTERNATIVE_ROWS = Object.keys(lab.ALTERNATIVE_ROWS)
const PROTOCOLS = lab.PROTOCOLS.map(({ name }) => name.toLowerCase())
const PAGE = new URL('packages/cordillera/docs/why-raft.md', ROOT)
const HELP = `npm run lab -- [options]
  (no options)      print both tables
  --row NAME        run one experiment: ${PROTOCOL_ROWS.join(', ')},
                    ${ALTERNATIVE_ROWS.join(', ')}
  --seed N          use this seed (default: 1)
  --protocol NAME   run only one of ${PROTOCOLS.join(', ')}
  --trace           print every message of the row
  --seeds A..B      check the protocols under random faults
  --checks          check Paxos exhaustively, and expose the planted bugs
  --hunt            find the planted bugs with random faults
  --update-page     regenerate the tables and diagrams of why-raft.md`

type Arguments = ReturnType<typeof parse>

function parse() {
  const [string, boolean] = [{ type: 'string' }, { type: 'boolean' }] as const
  const { values } = parseArgs({
    options: {
      row: string,
      seed: string,
      protocol: string,
      seeds: string,
      trace: boolean,
      checks: boolean,
      hunt: boolean,
      'update-page': boolean,
      help: boolean,
    },
  })
  const { row, seed = '1', seeds, protocol } = values
  const given = Object.keys(values)
  const allowOnly = (what: string, ...allowed: string[]) => {
    const other = given.find((name) => !allowed.includes(name))
    if (other !== undefined) throw new Error(`--${other} cannot be used ${what}.`)
  }
  for (const name of ['checks', 'hunt', 'update-page']) if (name in values) allowOnly(`with --${name}`, name)
  if (seeds !== undefined) allowOnly('with --seeds', 'seeds', 'protocol')
  if (values.trace && row === undefined) throw new Error('--trace needs --row.')
  if (row !== undefined && ALTERNATIVE_ROWS.includes(row)) allowOnly(`with --row ${row}`, 'row', 'seed', 'trace')
  else if (row !== undefined && !PROTOCOL_ROWS.includes(row)) throw new Error(`There is no row "${row}".`)
  if (!/^\d{1,12}$/.test(seed)) throw new Error(`--seed must be a whole number, not "${seed}".`)
  const [, from, to] = /^(\d{1,12})\.\.(\d{1,12})$/.exec(seeds ?? '1..1') ?? []
  if (!(Number(from) <= Number(to))) throw new Error(`--seeds must be A..B with A <= B, not "${seeds}".`)
  const protocols = lab.PROTOCOLS.filter((_, at) => protocol === undefined || PROTOCOLS[at] === protocol.toLowerCase())
  if (protocols.length === 0) throw new Error(`There is no protocol "${protocol}".`)
  return { ...values, seed: Number(seed), from: Number(from), to: Number(to), protocols }
}

/** Returns false if a check failed. */
async function main({ row, seed, trace, protocols, ...args }: Arguments) {
  if (args.seeds !== undefined) return checkSeeds(args.from, args.to, protocols)
  if (args.checks || args.hunt) {
    const table = await (args.hunt ? lab.huntTable() : lab.checkTable())
    console.log(lab.toText(table))
    return table.slice(1).every(([, , result]) => /^(holds|caught)/.test(String(result)))
  }
  const options = { seed, onEvent: trace ? printEvent : undefined }
  if (args.help) console.log(HELP)
  else if (args['update-page']) writeFileSync(PAGE, await lab.updatePage(readFileSync(PAGE, 'utf8')))
  else if (row === undefined) {
    console.log(lab.toText(await lab.protocolTable(options, PROTOCOL_ROWS, protocols)))
    if (args.protocol === undefined) console.log(`\n${lab.toText(await lab.alternativeTable(options))}`)
    console.log('\nTo see every message of a row: npm run lab -- --row split --protocol raft --trace')
    console.log('What the rows mean: packages/cordillera/docs/why-raft.md')
  } else if (ALTERNATIVE_ROWS.includes(row)) console.log(lab.toText(await lab.alternativeTable(options, [row])))
  else console.log(lab.toText(await lab.protocolTable(options, [row], protocols)))
  return true
}

/**
 * Consensus must hold in every seed. Primary-backup must fail in some, or the faults are too mild.
 */
async function checkSeeds(from: number, to: number, protocols: typeof lab.PROTOCOLS) {
  const count = (to - from + 1).toLocaleString('en-US')
  let isAsExpected = true
  for (const protocol of protocols) {
    const failures = []
    let writes = 0
    for (let seed = from; seed <= to; seed++) {
      const { violations, acknowledged } = await lab.runRandomFaults(protocol, { seed })
      writes += acknowledged
      if (violations.length > 0) failures.push({ seed, violations })
    }
    const [first] = failures
    const mustFail = protocol === lab.PRIMARY_BACKUP
    const outcome = first === undefined ? `held in ${count}` : `failed in ${failures.length} of ${count}`
    console.log(
      `${protocol.name}: ${outcome} seeds, with ${writes.toLocaleString('en-US')} writes acknowledged under faults`,
    )
    if (first !== undefined) {
      for (const violation of first.violations) console.log(`  ${violation}`)
      console.log(
        `  npm run lab -- --row faults --protocol ${protocol.name.toLowerCase()} --seed ${first.seed} --trace`,
      )
    }
    if (mustFail)
      console.log(
        first === undefined
          ? '  It must fail in some seed. Try more seeds.'
          : '  That is expected: it is not consensus.',
      )
    isAsExpected &&= mustFail === (first !== undefined)
  }
  return isAsExpected
}

function printEvent({ atMs, from, to, isLost, text }: lab.TraceEvent) {
  const who = to === undefined ? String(from ?? '') : `${from} ${isLost ? '-x' : '->'} ${to}`
  console.log(atMs === undefined ? text : `${(atMs / 1_000).toFixed(3).padStart(8)} s  ${who.padEnd(8)}  ${text}`)
}

let args: Arguments | undefined
try {
  args = parse()
} catch (error) {
  console.error(`${error instanceof Error ? error.message : error}\n\n${HELP}`)
  process.exitCode = 2
}
if (args !== undefined) process.exitCode = (await main(args)) ? 0 : 1
