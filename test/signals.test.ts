import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { open } from 'cordillera'
import { describe, expect, test } from 'vitest'
import { bin, type NodeProcess } from '../tools/local-cluster.ts'
import { eventually } from './support/eventually.ts'
import { get, put } from './support/http-client.ts'
import { afterTest, closedAfterTest, newNode, scratchDirectory } from './support/scratch.ts'

/** A shell on a real terminal, which `script` provides. */
class Terminal {
  readonly directory = scratchDirectory()
  output = ''
  readonly #script: ChildProcess

  /** Each command gets a name, under which its process id and its exit status are noted. */
  constructor(commands: Record<string, string>) {
    const jobs = Object.entries(commands).map(
      ([name, command]) => `(${command} <&3 & echo $! > ${name}.pid; wait $!; echo $? > ${name}.status) &`,
    )
    // The shell outlives the terminal, so that it can collect the statuses.
    const lines = ["trap '' HUP", 'exec 3<&0', 'echo $$ > shell.pid', ...jobs, 'wait']
    writeFileSync(join(this.directory, 'jobs.sh'), lines.join('\n'))
    const env = { ...process.env, SHELL: '/bin/sh', NODE: process.execPath, BIN: bin }
    this.#script = spawn('script', ['-qc', 'exec sh jobs.sh', '/dev/null'], { cwd: this.directory, env })
    this.#script.stdout!.on('data', (text) => {
      this.output += text
    })
    afterTest(() => {
      this.#script.kill('SIGKILL')
      this.signalAll('SIGKILL')
    })
  }

  read(name: string): string {
    const path = join(this.directory, name)
    return existsSync(path) ? readFileSync(path, 'utf8').trim() : ''
  }

  async statusOf(name: string): Promise<string> {
    await eventually(`${name} exits`, () => this.read(`${name}.status`) !== '')
    return this.read(`${name}.status`)
  }

  type(text: string): void {
    this.#script.stdin!.write(text)
  }

  signalAll(signal: NodeJS.Signals): void {
    const group = Number(this.read('shell.pid'))
    expect(group).toBeGreaterThan(1)
    try {
      process.kill(-group, signal)
    } catch (error) {
      // All jobs have ended.
      expect(error).toMatchObject({ code: 'ESRCH' })
    }
  }

  /** Closes the terminal, and signals the jobs as an interactive shell would. */
  async hangUp(): Promise<void> {
    this.#script.kill('SIGKILL')
    await once(this.#script, 'exit')
    this.signalAll('SIGHUP')
  }
}

const FOLLOWS = /It restores/
const CORDILLERA = '"$NODE" "$BIN"'

function startCommand({ dataPath, httpAddress, peerAddress }: NodeProcess, flags = ''): string {
  return `${CORDILLERA} start --init --data ${dataPath} --http ${httpAddress} --peer ${peerAddress} ${flags}`
}

const followCommand = (node: NodeProcess, name: string): string =>
  `${CORDILLERA} backup follow ${name}-backups --connect ${node.peerAddress}`

describe.runIf(process.platform === 'linux')('when the terminal hangs up', () => {
  test.each(['', '--processes 2'])(
    'a node with the flags "%s" drains, however often the signal comes',
    async (flags) => {
      const node = await newNode({ name: 'node' })
      const terminal = new Terminal({ node: startCommand(node, `--drain-wait-ms 500 ${flags}`) })
      await eventually('the node is ready', () => node.isReady())
      await terminal.hangUp()
      await eventually('the node drains', async () => !(await node.isReady()))
      terminal.signalAll('SIGHUP')
      expect(await terminal.statusOf('node')).toBe('0')
      expect(existsSync(join(node.dataPath, 'run', 'owner'))).toBe(false)
    },
  )

  test('commands under nohup go on, and backup follow without it ends in order', async () => {
    const node = await newNode({ name: 'node' })
    const server = new Terminal({ node: `nohup ${startCommand(node, '--processes 2')}` })
    await eventually('the node is ready', () => node.isReady())
    const job = "sh -c 'touch locked; until [ -e done ]; do sleep 0.1; done'"
    const clients = new Terminal({
      kept: `nohup ${followCommand(node, 'kept')}`,
      ended: followCommand(node, 'ended'),
      lock: `nohup ${CORDILLERA} lock run job --endpoint ${node.url} -- ${job}`,
    })
    afterTest(() => writeFileSync(join(clients.directory, 'done'), ''))
    const runs = (): boolean => [clients.output, clients.read('nohup.out')].every((text) => FOLLOWS.test(text))
    await eventually('the commands run', () => runs() && existsSync(join(clients.directory, 'locked')))
    await Promise.all([server.hangUp(), clients.hangUp()])
    expect(await clients.statusOf('ended')).toBe('0')
    await put(node.url, 'a', 'served')
    expect(await get(node.url, 'a')).toBe('served')

    writeFileSync(join(clients.directory, 'done'), '')
    expect(await clients.statusOf('lock')).toBe('0')
    process.kill(Number(clients.read('kept.pid')), 'SIGTERM')
    expect(await clients.statusOf('kept')).toBe('0')
    expect(server.read('nohup.out')).not.toMatch(/process-exited|stopping/)
  })
})

describe.runIf(process.platform === 'linux')('on a terminal that stays open', () => {
  test.each([
    ['yes', 'saved', /Restored/],
    ['no', 'changed', /nothing was restored/],
  ])('a command that asks acts on the answer "%s", and ends', async (answer, value, message) => {
    const [data, backups] = [scratchDirectory(), scratchDirectory()]
    const db = closedAfterTest(open(data))
    await db.put('a', 'saved')
    await db.backup(backups)
    await db.put('a', 'changed')
    const terminal = new Terminal({
      restore: `${CORDILLERA} backup restore ${backups} --data ${data} --existing replace`,
    })
    await eventually('the question', () => terminal.output.includes('to go on'))
    terminal.type(`${answer}\n`)
    expect((await terminal.statusOf('restore')) === '0').toBe(answer === 'yes')
    await eventually('the result', () => message.test(terminal.output))
    expect(await db.get('a')).toBe(value)
  })
})

test.skipIf(process.platform === 'win32')(
  'the signals of log rotation neither stop a node nor open its debugger',
  async () => {
    const node = await newNode({
      name: 'node',
      flags: ['--init', '--processes', '2'],
    })
    node.start()
    await node.waitUntilReady()
    const children = [...node.log(1e6).matchAll(/"processPid":(\d+)/g)].map(([, pid]) => Number(pid))
    expect(children).toHaveLength(2)
    for (const pid of [node.pid, ...children]) for (const signal of ['SIGUSR1', 'SIGHUP']) process.kill(pid, signal)
    await put(node.url, 'a', 'served')
    expect(await node.stop()).toEqual({ code: 0, signal: null })
    expect(node.log(1e6)).not.toMatch(/debugger|inspector|process-exited|SIGHUP/i)
  },
)

test('the library leaves all signals to the application', async () => {
  const listened = (): unknown[] => process.eventNames().filter((name) => String(name).startsWith('SIG'))
  const before = listened().map((name) => [name, process.listenerCount(name as string)])
  const db = open(scratchDirectory())
  afterTest(() => db.close())
  await db.put('a', '1')
  await db.backup(scratchDirectory())
  expect(listened().map((name) => [name, process.listenerCount(name as string)])).toEqual(before)
})
