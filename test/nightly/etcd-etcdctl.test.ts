import { spawn } from 'node:child_process'
import { expect, test } from 'vitest'
import { duringFaults, splitAndMove, startEtcdNodes } from '../support/etcd-faults.ts'
import { eventually } from '../support/eventually.ts'
import { endProgram, shell } from '../support/programs.ts'
import { afterTest } from '../support/scratch.ts'

const SOON = { timeout: 30_000, interval: 200 }
const OUTAGE = /code = (Unavailable|DeadlineExceeded)/
const linesOf = (text: string) => text.split('\n').filter((line) => line !== '')

async function setUp() {
  const nodes = await startEtcdNodes()
  const env = { ...process.env, ETCDCTL_ENDPOINTS: nodes.map((node) => node.etcdAddress).join() }
  const run = async (args: string) => linesOf(await shell(`etcdctl ${args}`, { env }))
  /** Repeats a command that an outage has failed. Any other error counts as its output. */
  const insist = (args: string) =>
    eventually(args, () =>
      run(args).catch((error): string[] => {
        if (OUTAGE.test(error.stderr)) throw error
        return [error.stderr]
      }),
    )
  function start(args: string) {
    const child = spawn('etcdctl', args.split(' '), { env, stdio: ['ignore', 'pipe', 'inherit'] })
    afterTest(() => endProgram(child))
    let printed = ''
    child.stdout.on('data', (chunk) => (printed += chunk))
    return { child, lines: () => linesOf(printed) }
  }
  return { nodes, run, insist, start }
}

test('keys, a watch, a lease, a lock and an election last through splits, moves and kills', async () => {
  const { nodes, run, insist, start } = await setUp()
  const watch = start('watch --prefix count/ --rev 1')
  await run('put count/a 0')
  const expectedEvents = ['PUT', 'count/a', '0']

  const lease = (await run('lease grant 10'))[0]!.split(' ')[1]
  await run(`put leased yes --lease ${lease}`)
  const keeper = start(`lease keep-alive ${lease}`)
  const holders = [start('lock mutex'), start('elect boss first')]
  await eventually('the lock and the election are won', () => holders.every(({ lines }) => lines().length > 0))
  const waiters = [start('lock mutex'), start('elect boss second')]
  await expect.poll(() => run('get "" --prefix --keys-only'), SOON).toHaveLength(6)

  const keyFor = (round: number) => ['count/m', 'mutex', 'boss'][round] ?? `plain/${round}`
  await duringFaults({ nodes, keyFor }, async (needsMore) => {
    for (let i = 1; needsMore(); i++) {
      expect(await insist(`put plain/${i} ${i}`)).toEqual(['OK'])
      expect(await insist(`get plain/${i}`)).toEqual([`plain/${i}`, `${i}`])
      // The comparison fails only if an earlier attempt has taken effect.
      const txn = `value("count/a") = "${i - 1}"\n\nput count/a ${i}\nput count/z ${i}\n\nget count/a\n`
      expect(['SUCCESS OK OK', `FAILURE count/a ${i}`]).toContain((await insist(`txn <<< '${txn}'`)).join(' '))
      expect(await insist('get count/ --prefix --print-value-only')).toEqual([`${i}`, `${i}`])
      expectedEvents.push('PUT', 'count/a', `${i}`, 'PUT', 'count/z', `${i}`)
    }
  })
  await expect.poll(watch.lines, SOON).toEqual(expectedEvents)

  expect(waiters.flatMap(({ lines }) => lines())).toEqual([])
  for (const { child } of holders) await endProgram(child, 'SIGINT')
  await expect.poll(() => waiters.flatMap(({ lines }) => lines()).join(), SOON).toMatch(/^mutex\/\w+,boss\/\w+,second$/)

  expect((await run(`lease timetolive ${lease} --keys`))[0]).toMatch(/TTL\(10s\).*keys\(\[leased\]\)/)
  await endProgram(keeper.child)
  await expect.poll(() => run('get leased'), SOON).toEqual([])

  const [health, members] = [await run('endpoint health --cluster 2>&1'), await run('member list')]
  expect(members.map((line) => line.split(', ')[4]).sort()).toEqual(nodes.map((node) => node.etcdUrl).sort())
  expect(health).toEqual(nodes.map(() => expect.stringContaining(' is healthy')))
})

// A kill fails the requests in flight, and this check allows no error.
test('check perf passes during splits and moves', async () => {
  const { nodes, run } = await setUp()
  // Its keys are the prefix and random bytes.
  const keyFor = (round: number) => `perf/${100 + round}`
  await duringFaults({ nodes, keyFor, fault: splitAndMove }, async () => {
    const verdicts = await run('check perf --prefix perf/ | grep -aoE "(PASS|FAIL|Slowest|Stddev).*"')
    console.log(verdicts.join('\n'))
    expect(verdicts.at(-1)).toBe('PASS')
  })
})
