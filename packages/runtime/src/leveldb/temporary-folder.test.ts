import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { scratchPath } from '../testing/scratch-path.js'
import { createTemporaryFolder } from './temporary-folder.js'

const HOLD = `new (require('classic-level').ClassicLevel)(process.argv[1]).open().then(() => console.log('held'))
process.stdin.resume()`

it('deletes the folder of a killed process, and none that is in use', async () => {
  const root = scratchPath('tmp')
  mkdirSync(join(root, 'cordillera-import-begins'), { recursive: true })
  vi.stubEnv('TMPDIR', root).stubEnv('TEMP', root)
  onTestFinished(() => void vi.unstubAllEnvs())
  const own = await createTemporaryFolder('restore')
  writeFileSync(join(own.path, 'file'), 'data')
  const foreign = join(root, 'cordillera-restore-killed')
  cpSync(own.path, join(foreign, 'data'), { recursive: true })
  const other = spawn(process.execPath, ['-e', HOLD, join(foreign, 'in-use')], { cwd: import.meta.dirname })
  onTestFinished(() => void other.kill('SIGKILL'))
  await once(other.stdout, 'data')

  await (await createTemporaryFolder('import')).remove()
  expect(existsSync(join(foreign, 'data/file'))).toBe(true)
  other.kill('SIGKILL')
  await once(other, 'exit')
  await (await createTemporaryFolder('restore')).remove()
  expect(readdirSync(root).sort()).toEqual(['cordillera-import-begins', basename(dirname(own.path))])
  expect(readdirSync(own.path)).toEqual(['file'])
  await own.remove()
  expect(readdirSync(root)).toEqual(['cordillera-import-begins'])
})
