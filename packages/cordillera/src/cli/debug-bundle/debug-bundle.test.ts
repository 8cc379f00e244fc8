import { setImmediate } from 'node:timers/promises'
import { expect, test } from 'vitest'
import type { ApiClient } from '../http/api-client.js'
import { DebugBundle } from './debug-bundle.js'

test('a bundle asks the placement driver for one explanation at a time', async () => {
  let running = 0
  const concurrency: number[] = []
  async function json(target: string) {
    if (target.endsWith('/explain')) {
      concurrency.push(++running)
      await setImmediate()
      running--
    }
    const history = { events: [], metrics: { names: [], samples: [] } }
    return { nodes: [], ranges: [], findings: [{ ranges: [2, 3, 4] }], ...history }
  }
  await new DebugBundle({ json } as unknown as ApiClient, {
    withKeys: false,
    profileMs: undefined,
    timeoutMs: 60_000,
  }).collect()
  expect(concurrency).toEqual([1, 1, 1])
})

test('a bundle tells chosen settings from defaults', async () => {
  const json = async (target: string) => {
    if (target === '/v1/admin/settings/chosen') return { replicas: 5 }
    throw new Error('no answer')
  }
  const options = { withKeys: false, profileMs: undefined, timeoutMs: 60_000 }
  const bundle = new DebugBundle({ json } as unknown as ApiClient, options)
  await bundle.collect()
  expect(JSON.parse(bundle.files.get('settings-chosen.json')!)).toEqual({ replicas: 5 })
})
