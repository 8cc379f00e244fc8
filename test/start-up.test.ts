import { readFileSync, statSync } from 'node:fs'
import { expect, test } from 'vitest'
import { runScript } from './support/run-script.js'
import { scratchDirectory } from './support/scratch.js'

const PROGRAM = `
  require('classic-level')
  const before = new Set(Object.keys(require.cache))
  import('cordillera').then(async ({ open }) => {
    await open(process.argv[1]).put('a', '1')
    const files = Object.keys(require.cache).filter((file) => !before.has(file))
    console.log(JSON.stringify({ files, builtIn: process.moduleLoadList, isSame: open === require('cordillera').open }))
  })`

test('open() loads only the core of the bundle', async () => {
  const { out, err } = await runScript('--eval', [PROGRAM, scratchDirectory()])
  expect(err).toBe('')
  const { files, builtIn, isSame }: { files: string[]; builtIn: string[]; isSame: boolean } = JSON.parse(out)
  expect(isSame, 'import and require share one copy').toBe(true)
  expect(files.filter((file) => !/cordillera.dist.*\.cjs$/.test(file))).toEqual([])
  const consoleFiles = files.filter((file) => readFileSync(file, 'latin1').includes('gzipBase64'))
  expect(consoleFiles).toEqual([])
  expect(files.reduce((bytes, file) => bytes + statSync(file).size, 0)).toBeLessThan(1_850_000)
  // `connect()` is in the same files.
  expect(files.filter((file) => /VirtualClock|replaceGlobals/.test(readFileSync(file, 'utf8')))).toEqual([])
  expect(builtIn).toContain('NativeModule fs')
  expect(builtIn.filter((name) => /^NativeModule (?:crypto|https?|tls)$/.test(name))).toEqual([])
})
