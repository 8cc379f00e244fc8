import { readdirSync } from 'node:fs'
import { expect, test } from 'vitest'
import { CHECKS } from './diagnose.js'

test('the doctor runs every check in this folder', async () => {
  const files = readdirSync(new URL('.', import.meta.url)).filter((name) => !name.endsWith('.test.ts'))
  const modules = await Promise.all(files.map((name) => import(/* @vite-ignore */ `./${name.slice(0, -3)}.js`)))
  const written = modules.flatMap(Object.keys).filter((name) => name.startsWith('check'))
  expect(CHECKS.map(({ name }) => name).sort()).toEqual(written.sort())
})
