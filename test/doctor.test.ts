import { execFileSync } from 'node:child_process'
import { expect, test } from 'vitest'
import { freePorts, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { put } from './support/http-client.ts'
import { cordillera } from './support/run-script.ts'
import { newNode, startCluster } from './support/scratch.ts'

/** The incidents that need real processes. The simulator's `doctor.test.ts` has all others. */
const examine = (node: NodeProcess) => cordillera(node, 'doctor', '--data', node.dataPath)
const printed = (code: number, pattern: RegExp) => ({ code, out: expect.stringMatching(pattern) })

function untilFound(node: NodeProcess, pattern: RegExp): Promise<boolean> {
  return eventually(`${pattern}`, async () => pattern.test(JSON.stringify(await node.json('/v1/admin/doctor'))))
}

test('doctor explains joiners, failed appends, partitions and frozen nodes', async () => {
  const cluster = await startCluster({ initialRanges: 1 })
  const [one, two, three] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  // A neighbouring test can make the disk slow for a while, which is a finding.
  await eventually('no findings', async () => {
    expect(await cordillera(two, 'doctor')).toMatchObject(printed(0, /^No problems found/))
    return true
  })

  const joiner = await newNode({ name: 'joiner', flags: ['--join', one.httpAddress] })
  joiner.start()
  await untilFound(joiner, /not a peer port/)
  expect(await examine(joiner)).toMatchObject(
    printed(3, new RegExp(`NOT_JOINED.*next: .*--peer.*${one.httpAddress}`, 's')),
  )
  await joiner.kill()
  expect(await examine(joiner)).toMatchObject(printed(2, /never joined.*kill -9/s))

  // The kernel now refuses writes beyond the first 100 kB of any file.
  execFileSync('prlimit', ['--pid', `${three.pid}`, '--fsize=100000'])
  await put(one.url, 'large', 'x'.repeat(200_000))
  await eventually('the node exits', () => !three.isRunning)
  expect(await examine(three)).toMatchObject(printed(3, /STORE_STOPPED.*DISK_FAILED.*EFBIG/s))
  expect(await cordillera(one, 'status')).toMatchObject(printed(2, /healthy +false.*NODE_DOWN/s))

  // Like a firewall, this cuts the node off from its peers, but not from HTTP clients. It listens
  // where they do not look, and its own connections never open.
  const neverConnect = 'import { Socket } from "node:net"; Socket.prototype.connect = function () { return this }'
  three.runtimeFlags = ['--import', `data:text/javascript,${neverConnect}`]
  three.start([...three.flags, '--peer', `127.0.0.1:${await freePorts(1)}`, '--advertise', three.peerAddress])
  await untilFound(three, /STORE_STOPPED.*running again.*EFBIG/)
  for (const [node, command] of [
    [one, 'status'],
    [three, 'doctor'],
  ] as const) {
    const result = await cordillera(node, command)
    expect(result).toMatchObject(printed(3, /LINK_DOWN +Node \d is running, but cut off/))
    expect(result.out).not.toMatch(/NODE_DOWN|--unsafe/)
  }

  await three.kill()
  process.kill(two.pid, 'SIGSTOP')
  const [survivor, frozen] = [cordillera(one, 'doctor', '-o', 'json'), cordillera(two, 'doctor')]
  const { code, out } = await survivor
  expect(await frozen).toMatchObject({ code: 1, err: expect.stringContaining('ask another node') })
  const { silent, findings } = JSON.parse(out)
  expect([code, silent, findings[0].code]).toEqual([3, [2, 3], 'SYSTEM_RANGE_DOWN'])
})
