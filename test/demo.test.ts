import { expect, test } from 'vitest'
import { demoFlags, startDemo, untilConsoleListens } from './support/demo.ts'
import { eventually } from './support/eventually.ts'
import { send } from './support/http-client.ts'

test('the commands that the demo prints work, and Ctrl-C stops all nodes', async () => {
  const demo = await startDemo(await demoFlags(3))
  const commands = curlLines(demo.printed())
  const listed = [...demo.printed().matchAll(/^ +node (\d) .*node-(\d)\.log$/gm)]
  expect(listed.map(([, id, log]) => `${id} ${log}`)).toEqual(['1 1', '2 2', '3 3'])

  for (const { method, url, body } of commands) {
    const { origin } = new URL(url)
    const answer = await send(origin, url.slice(origin.length), { method, ...(body && { body }) })
    expect([url, answer.status < 300]).toEqual([url, true])
  }
  const urls = [...new Set(commands.map(({ url }) => new URL(url).origin))]
  expect(urls.length).toBe(3)

  expect(await (await fetch(`${demo.url}/v1/kv/hello`)).text()).toBe('world')
  // A first load test must show the speed of the engine, so the demo changes no setting.
  expect(await (await fetch(`${demo.url}/v1/admin/settings`)).json()).toMatchObject({ rangeSplitEagerly: false })

  const etcd = /etcdctl --endpoints (\S+)/.exec(demo.printed())![1]
  expect(await (await fetch(`http://${etcd}/version`)).json()).toHaveProperty('etcdserver')

  expect(await demo.interrupt()).toBe(0)
  for (const url of [...urls, demo.url]) await expect(send(url, '/livez')).rejects.toThrow()
})

test('a tour that an early visitor starts waits for the demo, and keeps its settings', async () => {
  const flags = await demoFlags(3)
  const visit = async (): Promise<void> => {
    const url = await untilConsoleListens(flags)
    expect((await fetch(`${url}/demo/tour/start`, { method: 'POST' })).status).toBe(200)
  }
  const [demo] = await Promise.all([startDemo(flags), visit()])
  await eventually('the tour begins', () => demo.printed().includes('Tour:'))
  expect(demo.printed()).toMatch(/Ready\..*Tour:/s)
  await eventually('the tour has its settings', async () =>
    (await (await fetch(`${demo.url}/v1/admin/settings`)).text()).includes(`"rangeSplitBytes":${1 << 20},`),
  )
  expect(await demo.interrupt()).toBe(0)
})

function curlLines(printed: string) {
  const lines = [...printed.matchAll(/^\s*curl(?:\.exe)? (.*)$/gm)].map(([, line]) => line!)
  return lines.map((line) => ({
    method: /-X (\w+)/.exec(line)?.[1] ?? 'GET',
    url: /http:\/\/[^\s'"]+/.exec(line)![0],
    body: /--data-binary ['"]([^'"]*)/.exec(line)?.[1],
  }))
}
