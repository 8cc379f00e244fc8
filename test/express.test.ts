import { fork } from 'node:child_process'
import { once } from 'node:events'
import { expect, test } from 'vitest'
import { afterTest, scratchDirectory } from './support/scratch.ts'

async function startWorker(directory: string) {
  const child = fork(new URL('support/express-worker.ts', import.meta.url), [directory], { execArgv: [] })
  const exited = once(child, 'exit')
  const kill = async (): Promise<void> => {
    child.kill('SIGKILL')
    await exited
  }
  afterTest(kill)
  const [port] = await once(child, 'message')
  return { url: `http://127.0.0.1:${port}`, kill }
}

test('sessions and a rate limit hold across three workers when the owner is killed', async () => {
  const directory = scratchDirectory()
  const owner = await startWorker(directory)
  const survivors = await Promise.all([startWorker(directory), startWorker(directory)])

  let cookie = ''
  const visit = async ({ url }: { url: string }): Promise<string> => {
    const answer = await fetch(`${url}/visit`, { headers: { cookie } })
    cookie = answer.headers.get('set-cookie')?.split(';')[0] ?? cookie
    return answer.text()
  }
  const hit = (workers: { url: string }[], count: number): Promise<number[]> =>
    Promise.all(
      Array.from(
        { length: count },
        async (_, i) => (await fetch(`${workers[i % workers.length]!.url}/limited`)).status,
      ),
    )

  expect([await visit(owner), await visit(survivors[0]), await visit(survivors[1])]).toEqual(['1', '2', '3'])
  const before = await hit([owner, ...survivors], 30)
  const during = hit(survivors, 120)
  await owner.kill()
  const statuses = [...before, ...(await during)]

  expect(statuses.sort()).toEqual([...Array(100).fill(200), ...Array(50).fill(429)])
  expect([await visit(survivors[1]), await visit(survivors[0])]).toEqual(['4', '5'])
})
