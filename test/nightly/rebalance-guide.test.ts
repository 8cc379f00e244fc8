import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { expect, test } from 'vitest'
import { bin } from '../../tools/local-cluster.ts'
import { demoFlags, startDemo } from '../support/demo.ts'
import { shell } from '../support/programs.ts'
import { afterTest, scratchDirectory } from '../support/scratch.ts'

const GUIDE = new URL('../../packages/cordillera/docs/rebalance.md', import.meta.url)
// The package has no types.
const autocannon = createRequire(import.meta.url)('autocannon')

test('"Split and rebalance" runs on the demo, and no request fails', async () => {
  const flags = await demoFlags(5)
  const [http, demo] = ['--http-port', '--console-port'].map((flag) => Number(flags[flags.indexOf(flag) + 1]))
  const guide = readFileSync(GUIDE, 'utf8')
    .replace(/:70([78]\d)\b/g, (_, port) => `:${port === '80' ? demo : http! + Number(port) - 70}`)
    .replaceAll('npx cordillera', `node '${bin}'`)
  const [start, variables, load, ...steps] = Array.from(guide.matchAll(/^```sh\n(.*?)^```$/gms), ([, code]) => code!)
  await startDemo([...flags, .../--nodes \d+/.exec(start!)![0].split(' ')])
  const cannon = autocannon(autocannon.parseArguments(load!.trim().split(' ').slice(2)))
  afterTest(() => cannon.stop())

  const options = { cwd: scratchDirectory(), env: { ...process.env, CORDILLERA_ENDPOINT: `127.0.0.1:${http}` } }
  // A refused request must fail its step.
  const strict = 'curl() { command curl --fail-with-body "$@"; }\n'
  let printed = ''
  afterTest((hasFailed) => (hasFailed ? console.log(printed) : undefined))
  for (const step of steps) {
    if (step.includes('/kill')) {
      cannon.stop()
      await cannon
    }
    printed += await shell(`exec 2>&1\n${strict}${variables}${step}`, options).catch((error) => {
      printed += error.stdout
      throw error
    })
  }

  expect(await cannon).toMatchObject({ errors: 0, non2xx: 0 })
  expect((await cannon)['2xx']).toBeGreaterThan(0)
  expect(printed).toMatch(/FEASIBLE +yes\n.* 5 +new +0 -> [1-9].*FEASIBLE +no\n.*exit status 2\n/s)
  expect(printed).toMatch(/BALANCED +no\npaused .* 5 +live +\d+ -> [1-9].*\d %, .*balanced\n.*decommission .* done /s)
  expect(printed).toMatch(/Recoverable: [1-9].*user\/a2/s)
})
