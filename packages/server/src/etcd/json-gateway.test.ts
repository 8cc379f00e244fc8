import { silentLogger } from '@cordillera/base'
import { expect, it, onTestFinished } from 'vitest'
import { HttpServer } from '../http-server.js'
import { RawConnection, testClock } from '../testing/http-client.js'

it.each([
  ['100-continue', [100, 200]],
  ['miracles', [400]],
])('answers a request that expects %s, and forbids caching', async (expectation, statuses) => {
  const server = await HttpServer.create({ clock: testClock, logger: silentLogger, servesEtcd: true })
  onTestFinished(() => server.close(0))
  const { port } = await server.etcd!.listen({ host: '127.0.0.1', port: 0 })
  const head = `GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\nExpect: ${expectation}\r\n\r\n`
  const connection = await new RawConnection(port).write(head).until(({ closed }) => closed)
  expect(connection.statuses).toEqual(statuses)
  expect(connection.received).toContain('Cache-Control: no-store\r\n')
})
