import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { FakeNode, json } from '../../testing/fake-node.js'

const node = new FakeNode()
beforeAll(() => node.listen())
afterAll(() => node.close())
beforeEach(() => node.forget())

const base64url = (bytes: string): string => Buffer.from(bytes, 'latin1').toString('base64url')

const COMMANDS = [
  'kv get',
  'kv del',
  'kv add',
  'kv scan --prefix',
  'kv scan --start a --end',
  'kv count --prefix',
  'kv count --start a --end',
  'kv clear --prefix',
  'kv watch --key',
  'range ls --key',
  'range split 2 --key',
  'range scatter a',
  'range scatter --prefix',
  'role grant tenant write --prefix',
  'role revoke tenant --prefix',
]

it.each(COMMANDS)('"%s" sends the bytes that the escapes stand for', async (command) => {
  node.answer = (res) => res.writeHead(400).end()
  await node.run([...command.split(' '), 'ada\\x00'])
  expect(node.received[0]!.url + node.received[0]!.body).toMatch(/ada(%00|\\u0000)/)
  node.forget()
  node.answer = (res) => res.writeHead(400).end()
  await node.run([...command.split(' '), 'ada\\xff'])
  const sent = node.received[0]!.url + node.received[0]!.body
  expect([sent.includes(base64url('ada\xff')), sent.includes('base64url')]).toEqual([true, true])
})

it.each([
  ...COMMANDS,
  'backup create /nowhere --data /nowhere/data --prefix',
  'backup restore /nowhere --data /nowhere/data --prefix',
])('"%s" refuses a bad escape', async (command) => {
  const { status, err } = await node.run([...command.split(' '), 'ada\\0'])
  expect([status, node.received]).toEqual([1, []])
  expect(err).toMatch(/^cordillera: BAD_ENCODING: .*\\x5c/)
})

async function sentBy(command: string, ...rest: string[]) {
  node.forget()
  node.answer = (res) => res.writeHead(400).end()
  const { err } = await node.run([...command.split(' '), ...rest])
  return { err, sent: node.received.map(({ url, body }) => url + body).find((sent) => !sent.includes('/admin/nodes')) }
}

it.each(COMMANDS.map((command) => command.replace(/ a( |$)/, ' [true]$1')))(
  '"%s" reads a tuple with --tuple, and only then',
  async (command) => {
    const text = '!t! ["acme", 17]'
    expect((await sentBy(command, text, '--tuple')).sent).toContain(base64url('!t!\x02acme\0!\xc01\0\0\0\0\0\0'))
    expect((await sentBy(command, text)).sent).toMatch(/acme(%22|\\")/)
    for (const bad of ['acme', 't ["acme"]', '[]'])
      expect(await sentBy(command, bad, '--tuple')).toEqual({ err: expect.stringContaining('BAD_ENCODING') })
    expect((await sentBy(command, '00', '--tuple', '--encoding', 'hex')).err).toContain('cannot be used with')
  },
)

it.each(['kv scan', 'kv watch', 'kv clear', 'role grant tenant write'])(
  '"%s" matches whole parts of a --tuple in any sublevel',
  async (command) => {
    const { err, sent } = await sentBy(command, '--tuple', '--prefix', '#orders# ["ada"]')
    expect(sent).toMatch(/wholeParts(=|":)true/)
    expect(err).not.toContain('--no-whole-parts')
  },
)

it.each(['kv export', 'backup create /nowhere --data /nowhere/data', 'backup restore /nowhere --data /nowhere/data'])(
  '"%s" does not guess whether bytes are a tuple',
  async (command) => {
    const err = expect.stringMatching(/CONFIG_INVALID: .*\["a"\].*--tuple.*--no-whole-parts/)
    expect(await sentBy(command, '--prefix', '\\x02a\\x00')).toEqual({ err })
  },
)

it('a grant tells the node that a prefix which looks like a tuple is none', async () => {
  const { sent } = await sentBy('role grant tenant write --no-whole-parts --prefix \\x02a\\x00')
  expect(sent).toContain('"wholeParts":false')
})

it.each(COMMANDS.filter((command) => !command.startsWith('kv')))(
  '"%s" sends a backslash so that the admin API does not take it for an escape',
  async (command) => {
    expect((await sentBy(command, 'a\\x5cx00')).sent).toContain(base64url('a\\x00'))
  },
)

it('refuses an argument whose bytes were not UTF-8', async () => {
  const { err } = await node.run(['kv', 'clear', '--prefix', Buffer.of(0xff).toString()])
  expect([err, node.received]).toEqual([expect.stringContaining('BAD_ENCODING'), []])
})

it.each(['kv scan', 'kv count', 'kv watch', 'kv clear', 'role grant tenant write'])(
  '"%s" matches whole parts if the prefix is a tuple, and says so',
  async (command) => {
    const run = async (...flags: string[]) => {
      node.forget()
      node.answer = (res) => res.writeHead(400).end()
      const { err } = await node.run([...command.split(' '), ...flags])
      const sent = node.received[0]!.url + node.received[0]!.body
      return { isSent: /wholeParts(=|":)true/.test(sent), isSaid: err.includes('--no-whole-parts') }
    }
    const ada = ['--prefix', '!orders!\\x02ada\\x00']
    expect(await run(...ada)).toEqual({ isSent: true, isSaid: true })
    expect(await run('--prefix', '016100', '--encoding', 'hex')).toEqual({ isSent: true, isSaid: true })
    expect(await run('--prefix', '#orders#\\x02ada\\x00', '--whole-parts')).toEqual({ isSent: true, isSaid: false })
    expect(await run(...ada, '--no-whole-parts')).toEqual({ isSent: false, isSaid: false })
    expect(await run('--prefix', 'ada\\x00')).toEqual({ isSent: false, isSaid: false })
  },
)

it('a scan shows a text key as text, whatever its value is', async () => {
  node.answer = json({
    entries: [{ key: base64url('ada'), value: base64url('\xa4York'), version: 1, encoding: 'base64url' }],
  })
  expect((await node.run(['kv', 'scan'])).out).toMatch(/\nada +1 +- +\\xa4York\n/)
})

it('a scan with a binary bound stays readable on its later pages', async () => {
  node.answer = json({ entries: [{ key: base64url('a\xff'), value: base64url('v'), version: 1 }], cursor: 'c1' })
  const first = await node.run(['kv', 'scan', '--prefix', 'a\\xff'])
  expect(first.out).toMatch(/\na\\xff +1 +- +v\n/)
  expect(await node.run(['kv', 'scan', '--cursor', /--cursor (\S+)/.exec(first.err)![1]!])).toEqual(first)
  expect(node.received[1]!.url).toBe('/v1/kv?cursor=c1')
})

it('a watch prints each key as one word that the other commands accept', async () => {
  const events = [{ type: 'put', key: base64url('a \xff'), value: base64url('v') }]
  node.answer = (res) =>
    res
      .writeHead(200, { 'content-type': 'application/x-ndjson' })
      .end(`${JSON.stringify({ version: 7, events })}\n{"error":{"code":"COMPACTED"}}\n`)
  expect((await node.run(['kv', 'watch', '--prefix', 'a \\xff'])).out).toBe('7 put a\\x20\\xff v\n')
})

it('role ls prints a prefix as role grant takes it', async () => {
  node.answer = json({ roles: [{ name: 'r', grants: [{ access: 'read', keyspace: 'k', prefix: 'ada\x00' }] }] })
  expect((await node.run(['role', 'ls'])).out).toContain('"ada\\x00"')
})
