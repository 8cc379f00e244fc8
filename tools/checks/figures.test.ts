import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { COMMANDS } from '../../bench/results/commands.js'
import { figuresOf } from '../../bench/scale-out/figures.js'
import { CHART_CASE, publicationOf, publishedRecords } from '../../bench/scale-out/publication.js'

/** Decision records keep the figures of their time, so they are not checked. */
const root = new URL('../../', import.meta.url)
const GUIDES = 'packages/cordillera/docs/'
const guides = readdirSync(new URL(GUIDES, root)).filter((name) => name.endsWith('.md'))
const PAGES = [
  'README.md',
  'bench/README.md',
  'bench/RESULTS.md',
  'packages/cordillera/README.md',
  ...guides.map((name) => GUIDES + name),
]

const read = (path: string) => readFileSync(new URL(path, root), 'utf8')
const matchesIn = (path: string, pattern: RegExp) => Array.from(read(path).matchAll(pattern), ([, match]) => match!)
const commandsIn = (path: string) => matchesIn(path, /npm run bench -- ([^`#\n]*[^`#\s])/g)

const sectionsOf = (path: string) => read(path).split(/^###? /m)
const titleOf = (section: string) => section.split('\n')[0]
const commitsOf = (section: string) => new Set(section.match(/`([0-9a-f]{7,12}|[0-9a-f]{40})`/g))
const sectionOf = (path: string, title: string) => sectionsOf(path).find((section) => titleOf(section) === title)!
const unwrapped = (text: string) => text.replace(/\s+/g, ' ')
/** The cells of all rows that have a figure. */
const rowsOf = (text: string) => text.match(/^\|.*\| [*\d].*/gm)!.map((row) => row.slice(2, -2).split(' | '))

test('the figures of one section come from one commit', () => {
  for (const section of PAGES.flatMap(sectionsOf))
    expect(commitsOf(section).size, titleOf(section)).toBeLessThanOrEqual(1)
})

test('each table of results names its commit', () => {
  const hasResults = (section: string) => /^\|.*\| [*\d]/m.test(section) && /npm run bench|RESULTS\.md/.test(section)
  const sections = PAGES.flatMap(sectionsOf).filter(hasResults)
  expect(sections.length).toBeGreaterThan(0)
  expect(sections.filter((section) => commitsOf(section).size === 0).map(titleOf)).toEqual([])
})

test('the documents name every command that the results run', () => {
  expect(PAGES.flatMap(commandsIn)).toEqual(expect.arrayContaining(COMMANDS))
})

test('the page of results names no other command', () => {
  expect([...COMMANDS, 'results']).toEqual(expect.arrayContaining(commandsIn('bench/RESULTS.md')))
})

test('the tables and the chart of scale-out follow from their records', () => {
  for (const [path, text] of Object.entries(publicationOf(publishedRecords()))) expect(read(path), path).toBe(text)
})

test("the README's YCSB rates and winners are those of the page of results", () => {
  const shown = sectionOf('README.md', 'How fast it is')
  const measured = sectionOf('bench/RESULTS.md', 'YCSB and transfers')
  expect(commitsOf(shown)).toEqual(commitsOf(measured))
  for (const [workload, ...rates] of rowsOf(shown)) {
    const cellsWith = (callers: string) =>
      rowsOf(measured)
        .find((row) => row[0] === workload && row[1] === callers)!
        .slice(2, 4)
    expect(rates, workload).toEqual(['64', '1'].flatMap(cellsWith).map((cell) => cell.split(' ')[0]))
  }
})

test("the README's HTTP and embedded rates are those of the page of results", () => {
  const shown = unwrapped(sectionOf('README.md', 'How fast it is'))
  const measured = sectionOf('bench/RESULTS.md', 'HTTP and embedded')
  expect(commitsOf(shown)).toEqual(commitsOf(measured))
  const ratesOf = (load: string, baseline: string) => {
    const [, ours, , theirs] = rowsOf(measured).find((row) => row[0] === load && row[2]!.endsWith(baseline))!
    return { ours, theirs }
  }
  const one = ratesOf('HTTP puts, one range, to all nodes', 'gateway')
  const many = ratesOf('HTTP puts, 64 ranges, to all nodes', 'gateway')
  expect(shown).toContain(` ${many.ours} puts a second on 64 ranges, against ${many.theirs} `)
  expect(shown).toContain(`On one range, they made ${one.ours}.`)
  const plain = ratesOf('embedded puts, 256 in flight', '`classic-level`')
  const batched = ratesOf('embedded puts, 256 in flight', 'batched')
  expect(shown).toContain(` ${batched.ours} synced puts a second, against ${batched.theirs} `)
  expect(shown).toContain(`if you batch its puts, and ${plain.theirs} if you do not`)
})

test("the README's cost of ranges is that of the page of results", () => {
  const [, one, , some, many] = rowsOf(sectionOf('bench/RESULTS.md', 'CPU time per put')).at(-1)!
  expect(unwrapped(read('README.md'))).toContain(` ${one} µs on one range, ${some} on 32 ranges, and ${many} on 128`)
})

test('a rate is bold only if its slowest round beat every round of the others', () => {
  const isBold = (cell: string) => cell.startsWith('**')
  const rangeOf = (cell: string) => /\((.+)–(.+)\)/.exec(cell.replaceAll(',', ''))!.slice(1).map(Number)
  const rows = rowsOf(read('bench/RESULTS.md')).filter((row) => row.some(isBold))
  expect(rows.length).toBeGreaterThan(0)
  for (const [workload, , ...cells] of rows) {
    const [winner] = cells.splice(cells.findIndex(isBold), 1)
    expect(cells.filter(isBold), workload).toEqual([])
    // Rounding can make the two equal.
    expect(rangeOf(winner!)[0], workload).toBeGreaterThanOrEqual(Math.max(...cells.flatMap(rangeOf)))
  }
})

test("the README's ratios of scaling, and their conditions, are those that were measured", () => {
  const shown = unwrapped(read('README.md'))
  const recordOf = (name: string) => publishedRecords().find(({ plan }) => plan.name === name)!
  const ratioOf = (name: string) => {
    const { before, after } = figuresOf(recordOf(name))
    return (after.perSec / before.perSec).toFixed(1)
  }
  const cpuRows = rowsOf(sectionOf('bench/RESULTS.md', 'Growing when CPU time is the limit'))
  const [many, few] = ['`put`', '`put-64`'].map((name) => {
    const rows = cpuRows.filter((row) => row[0] === name)
    const ratios = rows.map((row) => row[3]).sort()
    return `${ratios.join(' to ')} times with ${rows[0]![1]}`
  })
  expect(shown.match(/\d\.\d( to \d\.\d)? times( with [\d,]+)?/g)).toEqual([`${ratioOf('new-keys')} times`, many])
  expect(shown).toContain(few!.replace('1.0 times', 'hardly at all'))
  const { commit, plan } = recordOf(CHART_CASE)
  const conditions = [`${plan.valueBytes / 1_024} KiB`, `${plan.linksMbit[0]} Mbit/s`, `${many} in flight`]
  for (const text of [commit, ...conditions]) expect(shown).toContain(text)
})
