import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { guideBlocks } from '../support/manifests.js'
import { shell } from '../support/programs.js'
import { scratchDirectory } from '../support/scratch.js'

test('the Docker guide leaves the package and the certificates where Docker looks for them', async () => {
  const steps = guideBlocks('deploying.md', 'Docker').filter((block) => !block.startsWith('docker '))
  const script = `${steps.join('').replaceAll('~', scratchDirectory())}pwd`
  const env = { ...process.env, npm_config_prefer_offline: 'true', npm_config_audit: 'false' }
  const printed = await shell(script, { cwd: new URL('../..', import.meta.url), env })
  const directory = printed.trim().split('\n').at(-1)!
  const needed = ['.dockerignore', 'Dockerfile', 'compose.yaml', expect.stringMatching(/\.tgz$/)]
  expect(readdirSync(directory)).toEqual(expect.arrayContaining(needed))
  // The containers run as another user.
  const rightsOfOthers = (name: string) => statSync(join(directory, 'certs/node', name)).mode & 0o7
  expect(['.', 'ca.crt', 'tls.crt', 'tls.key'].map(rightsOfOthers)).toEqual([5, 4, 4, 4])
})
