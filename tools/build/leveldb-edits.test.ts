import { readdirSync, readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, sep } from 'node:path'
import { expect, it } from 'vitest'
import { ROOT } from '../paths.ts'
import { BINARIES, checkedBinary } from './leveldb-edits.mjs'

const require = createRequire(import.meta.url)
const MAC = 'darwin-x64+arm64/classic-level.node'

it('has edits for every 64-bit binary of classic-level', () => {
  const prebuilds = join(dirname(require.resolve('classic-level')), 'prebuilds')
  const names = readdirSync(prebuilds, { recursive: true, encoding: 'utf8' }).filter(
    (name) => name.endsWith('.node') && !/-(arm|ia32)\b/.test(name),
  )
  expect(Object.keys(BINARIES).sort()).toEqual(names.map((name) => name.replace(sep, '/')).sort())
})

it('no manifest allows another release of classic-level', () => {
  const folders = ['.', ...readdirSync(new URL('packages', ROOT)).map((name) => `packages/${name}`)]
  const allowed = folders
    .filter((folder) => !folder.endsWith('.md'))
    .map((folder) => JSON.parse(readFileSync(new URL(`${folder}/package.json`, ROOT), 'utf8')))
    .flatMap(({ dependencies, devDependencies }) => ({ ...dependencies, ...devDependencies })['classic-level'] ?? [])
  expect(new Set(allowed)).toEqual(new Set([require('classic-level/package.json').version]))
})

type Binary = (typeof BINARIES)[string]
it.each<[string, (binary: Binary) => unknown, RegExp]>([
  ['another input', (binary) => (binary.inputSha256 = '0'.repeat(64)), /SHA-256 of the input/],
  ['a misplaced edit', ({ images }) => images[0]!.jump.offset++, /content at 0x2d6f0/],
  ['a replacement of another length', ({ images }) => (images[0]!.jump.to = '90'), /content at 0x2d6ef/],
  ['a misplaced signature', ({ images }) => (images[1]!.signature!.hashesOffset += 32), /content at 0xada2f/],
  ['a signature that is not updated', ({ images }) => delete images[1]!.signature, /SHA-256 of the output/],
])('refuses %s', (_, spoil, message) => {
  const binary = structuredClone(BINARIES[MAC]!)
  spoil(binary)
  expect(() => checkedBinary(MAC, binary)).toThrow(message)
})
