import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { scratchPath } from '../../testing/scratch-path.js'
import { nodeHost } from './node-host.js'

it('reads a file that it holds open after its deletion', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows may refuse to delete an open file')
  const [host, folder] = [nodeHost(), scratchPath()]
  const path = join(folder, 'chunk')
  mkdirSync(folder)
  writeFileSync(path, 'rows')
  const close = await host.holdOpen([join(folder, 'missing'), path])
  expect(String(await host.files.read(path, 4))).toBe('rows')
  rmSync(folder, { recursive: true })
  expect(String(await host.files.read(path, 4))).toBe('rows')
  await close()
  expect(await host.files.read(path, 4)).toBeUndefined()
})
