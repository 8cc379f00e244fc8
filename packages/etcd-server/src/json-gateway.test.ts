import { connect } from 'node:net'
import { text } from 'node:stream/consumers'
import { silentLogger } from '@cordillera/base'
import { HttpServer } from '@cordillera/server'
import { expect, it, onTestFinished } from 'vitest'
import { etcdAddOn } from './etcd-server.js'
import { testClock } from './testing/test-clock.js'

it.each([
  ['100-continue', [100, 200]],
  ['miracles', [400]],
])('answers a request that expects %s, and forbids caching', async (expectation, statuses) => {
  const addOn = etcdAddOn({ host: '127.0.0.1', port: 0 })
  const server = await HttpServer.create({ clock: testClock, logger: silentLogger }, [addOn])
  onTestFinished(() => server.close(0))
  const { port } = await server.addOns[0]!.listen()
  const head = `GET /version HTTP/1.1\r\nHost: a\r\nConnection: close\r\nExpect: ${expectation}\r\n\r\n`
  const socket = connect(port, '127.0.0.1')
  socket.write(head)
  const received = await text(socket)
  expect([...received.matchAll(/HTTP\/1\.1 (\d{3}) /g)].map(([, status]) => Number(status))).toEqual(statuses)
  expect(received).toContain('Cache-Control: no-store\r\n')
})
