import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { bin, freePorts } from '../tools/local-cluster.ts'
import { afterTest, scratchDirectory } from './support/scratch.ts'

const examples = fileURLToPath(new URL('../packages/cordillera/examples', import.meta.url))
const run = promisify(execFile)

async function linesOf(example: string): Promise<string[]> {
  const options = { cwd: scratchDirectory(), timeout: 120_000 }
  const { stdout, stderr } = await run(process.execPath, [join(examples, example, 'run.js')], options)
  expect(stderr).toBe('')
  return stdout.trimEnd().split('\n')
}

test('the bank keeps its total, and overdraws no account', async () => {
  const balances = ['ada', 'barbara', 'edsger', 'grace'].map((name) => expect.stringMatching(`^${name} \\d+$`))
  expect(await linesOf('bank')).toEqual([...balances, 'total 400'])
})

test('the job queue repeats only the job of the dead worker', async () => {
  const lines = await linesOf('job-queue')
  expect([lines.shift(), lines.pop()]).toEqual(['worker a starts job 1', 'results: 1 4 9 16 25 36'])
  expect(lines.map((line) => /^worker [bc] starts job (\d)$/.exec(line)?.[1]).sort()).toEqual([...'123456'])
})

test('the cache reads once for each change of another process', async () => {
  expect(await linesOf('cache')).toEqual(['tea costs 3.00; database reads: 1', 'tea costs 3.50; database reads: 2'])
})

test('the shop loses no goods, index keys or messages when a worker is killed', async () => {
  const lines = await linesOf('shop')
  const [, sold, left] = /^tea: (\d+) sold, (\d+) left$/.exec(lines[2]!) ?? []
  expect(Number(sold) + Number(left), lines[2]).toBe(50)
  expect(lines.toSpliced(2, 1)).toEqual([
    'orders to index: 60',
    'worker a ended with SIGKILL',
    'index: { missing: [], stale: [] }',
    'lost messages: 0',
  ])
})

test('the Express app grows into a cluster, and survives its first process', { tags: 'nightly' }, async () => {
  const shown = ['3000', '3001', '3002', '7070', '7071', '7072', '7100', '7101', '7102']
  const free = await freePorts(shown.length)
  const page = readFileSync(join(examples, 'README.md'), 'utf8').replace(/\b[37][01]\d\d\b/g, (port) =>
    String(free[shown.indexOf(port)]),
  )
  const env = { ...process.env, EXAMPLES: examples, PORT: `${free[0]}`, CORDILLERA_ENDPOINT: `127.0.0.1:${free[3]}` }
  const options = { cwd: scratchDirectory(), env }
  const apps: ChildProcess[] = []
  const printed: string[] = []

  for (const [step, block = ''] of page.matchAll(/^```sh\n([\s\S]*?)\n```$|Press Ctrl-C/gm)) {
    if (step === 'Press Ctrl-C') {
      const app = apps.shift()!
      app.kill('SIGINT')
      expect(await once(app, 'exit')).toEqual([0, null])
      continue
    }
    for (const line of block.split('\n')) {
      if (!line.endsWith('app.js')) {
        const command = line.replace('npx cordillera', `node "${bin}"`)
        printed.push((await run('sh', ['-c', command], options)).stdout)
        continue
      }
      const app = spawn('sh', ['-c', `exec env ${line}`], { ...options, stdio: ['ignore', 'pipe', 'inherit'] })
      afterTest(async () => void (app.kill('SIGKILL') && (await once(app, 'exit'))))
      apps.push(app)
      expect(String(await Promise.race([once(app.stdout, 'data'), once(app, 'exit')]))).toContain('Listening')
    }
  }

  const visit = (n: number): string => `Visit ${n} of https://raft.github.io\n`
  expect(printed).toEqual(['Created.\n', visit(1), 'stoppable\n', visit(2), visit(3)])
  const again = await fetch(`http://127.0.0.1:${free[1]}/raft`, { method: 'PUT', body: 'https://example.org' })
  expect(again.status).toBe(409)
})
