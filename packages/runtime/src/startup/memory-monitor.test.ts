import { mkdirSync, mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { type Clock, silentLogger } from '@cordillera/base'
import { IDENTITY_FILE } from '@cordillera/node'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { MemoryMeter } from '../platform/memory-use.js'
import { LastExitFile } from './last-exit.js'
import { MemoryMonitor, readMemoryKills } from './memory-monitor.js'

const MIB = 2 ** 20
const VERSIONS = [
  {
    version: 1,
    membership: '5:cpu:/\n4:memory:/pod/node\n0::/\n',
    pod: 'sys/fs/cgroup/memory/pod',
    files: { limit: 'memory.limit_in_bytes', kills: 'memory.oom_control' },
    unlimited: '9223372036854771712',
    stat: (bytes: number) => `rss 1\ntotal_cache ${50 * MIB}\ntotal_rss ${bytes}\n`,
  },
  {
    version: 2,
    membership: '0::/pod/node\n',
    pod: 'sys/fs/cgroup/pod',
    files: { limit: 'memory.max', kills: 'memory.events' },
    unlimited: 'max',
    stat: (bytes: number) => `anon ${bytes}\nfile ${50 * MIB}\n`,
  },
]

describe.each(VERSIONS)('with control groups v$version', ({ membership, pod, files, unlimited, stat }) => {
  /** The node's group has no limit, and lies in one of 100 MiB. */
  function newMachine(usedMiB = 40) {
    const root = mkdtempSync(join(tmpdir(), 'cordillera-memory-'))
    onTestFinished(() => rmSync(root, { recursive: true }))
    const write = (path: string, text: string) => {
      mkdirSync(dirname(join(root, path)), { recursive: true })
      writeFileSync(join(root, path), text)
    }
    const setKills = (machine: number, group: number) => {
      write('proc/vmstat', `oom_kill ${machine}\n`)
      write(`${pod}/node/${files.kills}`, `oom_kill_disable 0\noom_kill ${group}\n`)
    }
    const boot = (id: string) => write('proc/sys/kernel/random/boot_id', id)
    write('proc/self/cgroup', membership)
    write(`${pod}/${files.limit}`, `${100 * MIB}\n`)
    write(`${pod}/memory.stat`, stat(usedMiB * MIB))
    write(`${pod}/node/${files.limit}`, unlimited)
    write(`${pod}/node/memory.stat`, stat(MIB))
    write('data/run/owner', '')
    write(`data/${IDENTITY_FILE}`, '')
    setKills(5, 1)
    boot('first')
    const data = join(root, 'data')
    let tick = () => {}
    const after = (_: number, action: () => void) => {
      tick = action
      return { cancel() {} }
    }
    const clock = { now: () => 0, wallMs: Date.now, after } as unknown as Clock
    return {
      ...{ root, data, write, setKills, boot },
      tick: () => tick(),
      start: () => MemoryMonitor.start(data, clock, silentLogger, new MemoryMeter(root)),
      cause: async () => (await readMemoryKills(data, false, new MemoryMeter(root))).kills.cause,
    }
  }

  it('the group with the lowest limit is measured, without its file cache', async () => {
    expect((await newMachine().start()).report()).toMatchObject({ usedBytes: 40 * MIB, limitBytes: 100 * MIB })
  })

  it('each kill by the kernel is counted once, also across clean restarts', async () => {
    const machine = newMachine()
    for (const kills of [1, 2]) {
      await machine.start()
      machine.setKills(5 + kills, 1 + kills)
      expect(await machine.cause()).toMatch(/in its control group.*40 MiB in use, of 100 MiB/)
    }
    await (await machine.start()).close()
    machine.setKills(9, 9)
    expect((await machine.start()).report().kills.agoMs).toHaveLength(2)
  })

  it('kill -9 is not blamed on memory, even near the limit and after a kill in another group', async () => {
    const machine = newMachine(95)
    await machine.start()
    machine.setKills(6, 1)
    expect(await machine.cause()).toBe('')
  })

  it('the kill of a sibling does not count for a process that outlived it', async () => {
    const machine = newMachine()
    await machine.start()
    machine.setKills(6, 2)
    expect(await machine.cause()).not.toBe('')
    machine.tick()
    await vi.waitFor(async () => expect(await machine.cause()).toBe(''), 30_000)
  })

  it('a process that recorded its exit was not killed', async () => {
    const machine = newMachine()
    await machine.start()
    new LastExitFile(machine.data).onExit('uncaught-exception', new Error('a bug'))
    machine.setKills(6, 2)
    expect(await machine.cause()).toBe('')
  })

  it("a restarted container goes by the machine's count", async () => {
    const machine = newMachine()
    await machine.start()
    renameSync(join(machine.root, pod, 'node'), join(machine.root, 'former-group'))
    machine.setKills(5, 0)
    expect(await machine.cause()).toBe('')
    machine.setKills(6, 0)
    expect(await machine.cause()).toContain('on this machine')
  })

  it.each([
    [40, /^$/],
    [95, /probably ran out/],
  ])('after a reboot, a last sample of %i MiB decides', async (usedMiB, cause) => {
    const machine = newMachine(usedMiB)
    await machine.start()
    machine.boot('second')
    machine.setKills(9, 9)
    expect(await machine.cause()).toMatch(cause)
  })

  it("V8's report counts once", async () => {
    const machine = newMachine()
    await machine.start()
    machine.write('data/run/fatal-error', '{ "header": { "trigger": "OOMError",')
    await machine.start()
    expect((await machine.start()).report().kills).toEqual({
      agoMs: [expect.any(Number)],
      cause: expect.stringContaining("V8's limit"),
    })
  })

  it.each(['', 'null', '{"killsAtMs":[null],"running":{}}'])('the damaged file %j is ignored', async (text) => {
    const machine = newMachine()
    machine.write('data/run/memory', text)
    expect((await machine.start()).report().kills.agoMs).toEqual([])
  })
})
