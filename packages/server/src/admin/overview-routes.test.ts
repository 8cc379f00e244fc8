import { gunzipSync } from 'node:zlib'
import { CordilleraError } from '@cordillera/base'
import { ManualClock } from '@cordillera/base/testing'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { serveFake, type TestServer } from '../testing/http-client.js'

let served: TestServer
let clock: ManualClock
beforeEach(async () => {
  clock = new ManualClock()
  served = await serveFake({}, clock)
})
afterEach(() => served.close())

const OVERVIEW = '/v1/admin/overview'

it('shares one overview for refreshMs, but no failure', async () => {
  const overview = vi.spyOn(served.node.health, 'overview')
  overview.mockRejectedValueOnce(new CordilleraError('UNAVAILABLE'))
  expect((await served.get(OVERVIEW)).status).toBe(503)
  const answers = await Promise.all(Array.from({ length: 10 }, () => served.get(OVERVIEW)))
  expect(answers.map(({ status }) => status)).toEqual(Array(10).fill(200))
  expect(overview).toHaveBeenCalledTimes(2)
  clock.advance(1_000)
  await served.get(OVERVIEW)
  expect(overview).toHaveBeenCalledTimes(3)
})

it('compresses the overview only for callers that accept it', async () => {
  const get = (codings: string) => served.send({ path: OVERVIEW, headers: { 'accept-encoding': codings } })
  const plain = await served.get(OVERVIEW)
  for (const codings of ['gzip', 'br, GZIP;q=0.5']) {
    const { headers, body } = await get(codings)
    expect([headers['content-encoding'], gunzipSync(body).toString()]).toEqual(['gzip', plain.text])
  }
  for (const codings of ['br', 'gzip;q=0', 'gzip; q=0.0, br']) expect((await get(codings)).text).toBe(plain.text)
})

it('serves the traffic and the heat', async () => {
  expect((await served.get('/v1/admin/traffic')).json()).toEqual({ stepMs: 2_000, samples: [] })
  expect((await served.get('/v1/admin/heat')).json()).toMatchObject({ timesMs: [10_000, 20_000] })
})

it('passes the parameters of metrics to the node', async () => {
  const metrics = vi.spyOn(served.node.health.diagnostics, 'metrics')
  await served.get('/v1/admin/metrics')
  await served.get('/v1/admin/metrics?node=2&names=a,b&sinceMs=7')
  expect(metrics.mock.calls).toEqual([
    [undefined, null, 0],
    [2, ['a', 'b'], 7],
  ])
})

it('refuses bad parameters and other sites', async () => {
  const bad = ['overview?x=1', 'heat?x=1', 'metrics?sinceMs=-1', 'metrics?sinceMs=1e99', 'metrics?node=0']
  for (const target of [...bad, `metrics?names=${'a'.repeat(2_001)}`]) {
    expect((await served.get(`/v1/admin/${target}`)).status, target).toBe(400)
  }
  expect((await served.get('/v1/admin/metrics?node=9')).status).toBe(404)
  for (const path of [OVERVIEW, '/v1/admin/heat', '/v1/admin/metrics', '/v1/whoami']) {
    expect((await served.send({ path, headers: { 'sec-fetch-site': 'cross-site' } })).status).toBe(400)
  }
})

it('gives everybody all rights if logins are not enforced', async () => {
  expect((await served.get('/v1/whoami')).json()).toMatchObject({ enforced: false, user: null, isAdmin: true })
})

it('scans without a cursor if resumable is false', async () => {
  for (const key of ['a', 'b']) served.node.data.set(`default\x00${key}`, { version: 1, value: new Uint8Array() })
  const scan = (limit: number) => served.get(`/v1/kv?resumable=false&values=false&limit=${limit}`)
  expect((await scan(1)).json()).toEqual({ entries: [{ key: 'a', version: 1 }], more: true })
  expect(Object.keys((await scan(2)).json())).toEqual(['entries'])
  expect(served.node.pages.map(({ isLastPage }) => isLastPage)).toEqual([true, true])
  const stream = { path: '/v1/kv?resumable=false', headers: { accept: 'application/x-ndjson' } }
  expect((await served.send(stream)).status).toBe(400)
})
