import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { bin, freePorts } from '../tools/local-cluster.mjs'
import { demoFlags, startDemo } from './support/demo.js'
import { afterTest, scratchDirectory } from './support/scratch.js'

const repository = fileURLToPath(new URL('..', import.meta.url))
const run = promisify(execFile)

/** Runs the programs and commands of a page in order, on free ports. Returns what each printed. */
async function follow(page: string): Promise<string[]> {
  const cwd = scratchDirectory()
  // This stands in for `npm install`, which `packed.test.ts` covers.
  symlinkSync(join(repository, 'node_modules'), join(cwd, 'node_modules'))
  const shown = ['7070', '7071', '7072', '7100', '7101', '7102']
  const free = await freePorts(shown.length)
  const original = readFileSync(join(repository, 'packages/cordillera/docs', page), 'utf8')
  const text = original.replace(/\b7[01]\d\d\b/g, (port) => String(free[shown.indexOf(port)]))
  const options = { cwd, env: { ...process.env, CORDILLERA_ENDPOINT: `127.0.0.1:${free[0]}` } }
  const printed: string[] = []
  const nodes: ChildProcess[] = []
  for (const [step, language, code = ''] of text.matchAll(/^```(js|sh)\n([\s\S]*?)^```$|Ctrl-C in the first/gm)) {
    if (step.startsWith('Ctrl-C')) await stop(nodes[0]!, 'SIGINT')
    if (language === 'js')
      printed.push((await run(process.execPath, ['--input-type=module', '-e', code], options)).stdout)
    if (language !== 'sh') continue
    for (const line of code.trim().split('\n')) {
      if (line === 'npm install cordillera') continue
      expect(line).toMatch(/^npx cordillera /)
      const args = [bin, ...line.split(' ').slice(2)]
      if (args[1] === 'start') {
        const node = spawn(process.execPath, args, { ...options, stdio: ['ignore', 'ignore', 'inherit'] })
        afterTest(() => stop(node, 'SIGKILL'))
        nodes.push(node)
      } else printed.push((await run(process.execPath, args, options)).stdout)
    }
  }
  return printed
}

async function stop(node: ChildProcess, signal: NodeJS.Signals): Promise<void> {
  if (node.kill(signal)) await once(node, 'exit')
}

test('"Coming from classic-level" moves the data', async () => {
  expect((await follow('classic-level.md')).at(-1)).toBe('{ born: 1815 }\n')
})

test('"Trade durability for speed" runs its example', async () => {
  expect(await follow('durability.md')).toEqual([''])
})

test('"Backup and restore" undoes a mistake, and restores into a new directory', async () => {
  const printed = await follow('backup.md')
  expect([printed[0], printed.at(-1)]).toEqual(['Ada\n', expect.stringContaining('1 entry written')])
})

test('"From one process to a cluster" survives the first node', async () => {
  const [throughClient, throughSurvivor] = (await follow('cluster.md')).slice(-2)
  expect(throughClient).toBe('from one process\n')
  expect(throughSurvivor?.trim()).toBe('from a cluster')
})

test('"Counters, locks and elections" prints what it says', async () => {
  const [limit, balance, election, , sum, , job] = await follow('coordination.md')
  expect([limit, balance, sum, job]).toEqual(['ok\nok\nok\ntoo many requests\n', '42\n', '5\n', 'working\n'])
  expect(election).toBe('10.0.0.5\nno longer leading\nnobody leads\n')
})

test("the README's example runs, and its commands work beside the demo", async () => {
  const cwd = scratchDirectory()
  symlinkSync(join(repository, 'node_modules'), join(cwd, 'node_modules'))
  const readme = readFileSync(join(repository, 'README.md'), 'utf8')
  const [, example] = /^```js\n([\s\S]*?)^```$/m.exec(readme)!
  expect((await run(process.execPath, ['--input-type=module', '-e', example!], { cwd })).stdout).toBe('[ 70, 30 ]\n')

  const flags = await demoFlags(4)
  const { url } = await startDemo(flags)
  const http = flags[flags.indexOf('--http-port') + 1]
  const ports: Record<string, unknown> = { 7070: http, 7080: new URL(url).port }
  const options = { cwd, env: { ...process.env, CORDILLERA_ENDPOINT: `127.0.0.1:${http}` } }
  const shell = (line: string) => run('sh', ['-c', line.replace('npx cordillera', `node "${bin}"`)], options)
  const lines = readme.replace(/\b7[01]\d\d\b/g, (port) => String(ports[port])).match(/^(?:curl|npx) .*/gm)!
  await shell('npx cordillera range split 2 --keyspace tour --key 5') // as the tour leaves it
  for (const line of lines) {
    const { stdout } = await shell(line.replace(/-c 64 -d \d+/, '-c 4 -a 40 --json').replace(/^curl/, 'curl --fail'))
    if (line.includes('autocannon')) expect(JSON.parse(stdout)).toMatchObject({ '2xx': 40 })
    if (line.includes('/split')) expect(JSON.parse(stdout)).toMatchObject({ operator: { state: 'done' } })
    if (line.includes('/plan')) expect(JSON.parse(stdout)).toMatchObject({ feasible: true })
    if (line.includes('/rebalance ')) expect(JSON.parse(stdout).nodes).toHaveLength(4)
  }
  expect(JSON.parse((await shell('npx cordillera kv scan -o json')).stdout).entries).toHaveLength(41)
})
