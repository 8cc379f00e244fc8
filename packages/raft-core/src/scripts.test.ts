import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { Script } from './testing/script.js'

/** See testdata/README.md for the script format. */
const directory = new URL('../testdata/', import.meta.url)
const isRewriting = process.env.CORDILLERA_REWRITE === '1'

const names = readdirSync(directory).filter((file) => file.endsWith('.txt'))

/** The opening comment of a script, joined into one line. */
function openingOf(name: string): string {
  const lines = readFileSync(new URL(name, directory), 'utf8').split('\n')
  const end = lines.findIndex((line) => !line.startsWith('#'))
  return lines
    .slice(0, end)
    .map((line) => line.slice(2))
    .join(' ')
}

/** Each of these must be cited by a script. Failures are numbered as in test/CATALOGUE.md. */
const subjects = [
  ...[7, 8].map((figure) => `Figure ${figure} of the paper`),
  ...['5.2', '5.3', '5.4.1', '5.4.2', '6'].map((section) => `paper ${section}`),
  ...['3.10', '4.2.1', '4.2.2', '4.2.3', '4.3', '6.2', '6.4', '9.6', '10.2.1'].map((section) => `thesis ${section}`),
  ...[1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 12].map((row) => `failure ${row}`),
]

describe('scripts', () => {
  it.each(subjects)('cover %s', (subject) => {
    const isNamed = new RegExp(`${subject.replaceAll('.', '[.]')}(?![.]?\\d)`)
    expect(names.filter((name) => isNamed.test(openingOf(name)))).not.toEqual([])
  })

  for (const name of names) {
    it(name, () => {
      const file = new URL(name, directory)
      const text = readFileSync(file, 'utf8')
      expect(text, 'a script must open with a comment').toMatch(/^# \S/)
      const script = new Script()
      let actual = ''
      for (const line of text.split('\n')) {
        if (line.startsWith('> ')) actual += `${line}\n${script.run(line.slice(2))}`
        else if (line.startsWith('#') || line === '') actual += `${line}\n`
      }
      actual = `${actual.trimEnd()}\n`
      if (isRewriting) writeFileSync(file, actual)
      expect(actual).toBe(isRewriting ? actual : text)
    })
  }
})

describe('the index in RULES.md', () => {
  const root = new URL('../', import.meta.url)
  const rules = readFileSync(new URL('RULES.md', root), 'utf8')
  const targets = [...rules.matchAll(/^\[[^\]]+\]: (\S+)$/gm)].map(([, target]) => target!)

  it('links to every script and has no dead links', () => {
    expect(names.filter((name) => !targets.includes(`testdata/${name}`))).toEqual([])
    expect(targets.filter((target) => !existsSync(new URL(target, root)))).toEqual([])
  })

  it('names the right file for each function', () => {
    const named = [...rules.matchAll(/((?:`[^`]+`(?:,\s+)?)+)\s+\(\[([a-z-]+[.]ts)\]\)/g)]
    expect(named.length).toBeGreaterThan(60)
    for (const [, functions, file] of named) {
      const source = readFileSync(new URL(`src/${file}`, root), 'utf8')
      for (const [, name] of functions!.matchAll(/(\w+)`/g)) expect(source, `${name} in ${file}`).toMatch(`${name}`)
    }
  })
})
