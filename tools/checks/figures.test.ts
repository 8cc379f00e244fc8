import { readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { COMMANDS } from '../../bench/results/commands.ts'
import { figuresOf } from '../../bench/scale-out/figures.ts'
import { CHART_CASE, publicationOf, publishedRecords } from '../../bench/scale-out/publication.ts'

const root = new URL('../../', import.meta.url)
const GUIDES = 'packages/cordillera/docs/'
const guides = readdirSync(new URL(GUIDES, root)).filter((name) => name.endsWith('.md'))
const RESULTS = 'bench/RESULTS.md'
const PAGES = [
  'README.md',
  'bench/README.md',
  RESULTS,
  'packages/cordillera/README.md',
  ...guides.map((name) => GUIDES + name),
]

const read = (path: string) => readFileSync(new URL(path, root), 'utf8')
const matchesIn = (path: string, pattern: RegExp) => Array.from(read(path).matchAll(pattern), ([, match]) => match!)
const commandsIn = (path: string) => matchesIn(path, /npm run bench -- ([^`#\n]*[^`#\s])/g)
const charted = () => publishedRecords().find(({ plan }) => plan.name === CHART_CASE)!

const sectionsOf = (path: string) => read(path).split(/^###? /m)
const sectionOf = (path: string, title: string) => sectionsOf(path).find((text) => text.startsWith(`${title}\n`))!
const unwrapped = (path: string) => read(path).replace(/\s+/g, ' ')
/** The cells of all rows that have a figure. */
const rowsOf = (text: string) =>
  text.match(/^\|.*\| [*\d].*/gm)!.map((row) =>
    row
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  )

test('all pages and records name only the commits that the page of results begins with', () => {
  const COMMIT = /commit\s+`([0-9a-f]{7,40})`/g
  const introduced = Array.from(sectionsOf(RESULTS)[0]!.matchAll(COMMIT), ([, commit]) => commit)
  const named = PAGES.flatMap((path) => matchesIn(path, COMMIT))
  expect(introduced.length).toBeGreaterThan(0)
  expect(new Set([...named, ...publishedRecords().map(({ commit }) => commit)])).toEqual(new Set(introduced))
})

test('the page of results names the commands that repeat it, and no others', () => {
  expect(new Set(commandsIn(RESULTS))).toEqual(new Set([...COMMANDS, 'results']))
})

test('the table and the chart of scale-out follow from their records', () => {
  for (const [path, text] of Object.entries(publicationOf(publishedRecords()))) expect(read(path), path).toBe(text)
})

test('a rate is bold exactly if it won every round of two runs', () => {
  const comparisons = sectionsOf(RESULTS).filter((text) => text.startsWith('Against '))
  expect(comparisons.length).toBeGreaterThan(0)
  for (const [load, rate, , ...ratios] of comparisons.flatMap(rowsOf)) {
    const hasWonTwice = ratios.length === 2 && ratios.every((range) => Number.parseFloat(range) > 1)
    expect(rate!.startsWith('**'), load).toBe(hasWonTwice)
  }
})

test("the README's tables quote the page of results", () => {
  const tables = sectionOf('README.md', 'How fast it is').match(/(?:^\|.*\n)+/gm)!
  const sources = ['Beside `lmdb` and SQLite', 'Against PostgreSQL']
  expect(tables).toHaveLength(sources.length)
  for (const [i, source] of sources.entries()) {
    const quoted = rowsOf(tables[i]!)
    const measured = rowsOf(sectionOf(RESULTS, source)).map((row) => row.slice(0, quoted[0]!.length))
    expect(measured, source).toEqual(expect.arrayContaining(quoted))
  }
})

test('the README quotes the mean CPU time of the real programs, with both stores syncing', () => {
  const measured = rowsOf(sectionOf(`${GUIDES}classic-level.md`, 'Measured costs'))
  const [, , , cpu] = measured.find(([name]) => name === 'geometric mean')!
  expect(unwrapped('README.md')).toContain(` ${Number(cpu).toFixed(1)} times as much CPU time`)
})

test("the chart's caption has the conditions of its run", () => {
  const { valueBytes, linksMbit } = charted().plan
  const paragraphs = read(RESULTS).split('\n\n')
  const chart = paragraphs.findIndex((text) => text.endsWith('](results/scale-out.svg)'))
  expect(chart).toBeGreaterThan(0)
  const caption = paragraphs[chart + 1]!.replace(/\s+/g, ' ')
  expect(caption).toContain(` ${linksMbit[0]} Mbit/s`)
  expect(caption).toContain(` ${valueBytes / 1_024} KiB`)
})

test('the README and the guide to scaling quote the gain in the chart', () => {
  const { before, after } = figuresOf(charted())
  const gain = (after.perSec / before.perSec).toFixed(1)
  for (const path of ['README.md', `${GUIDES}scaling.md`])
    expect(unwrapped(path), path).toContain(` ${gain} times the puts of three`)
})

test('the README gives the rates and the conditions behind that gain', () => {
  const { before, after } = figuresOf(charted())
  const { valueBytes, linksMbit } = charted().plan
  const rates = `${Math.round(after.perSec)} instead of ${Math.round(before.perSec)} a second`
  const conditions = `values of ${valueBytes / 1_024} KiB on links of ${linksMbit[0]} Mbit/s`
  expect(unwrapped('README.md')).toContain(` ${rates}, with ${conditions}`)
})
