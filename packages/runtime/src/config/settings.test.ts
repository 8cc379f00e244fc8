import { mkdtempSync, renameSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type CordilleraError, nearest } from '@cordillera/base'
import { describe, expect, it, onTestFinished } from 'vitest'
import { clientSettings, settingNames, startSettings } from './setting-values.js'
import { resolveSettings, type SettingSources, type SettingTable } from './settings.js'
import { advertised, startConfigOf } from './start-config.js'

function resolve<Table extends SettingTable>(table: Table, sources: Partial<SettingSources>) {
  return resolveSettings(table, { flags: {}, environment: {}, file: {}, ...sources }, settingNames)
}

function refusal(action: () => unknown): string {
  try {
    action()
  } catch (error) {
    expect(error).toMatchObject({ code: 'CONFIG_INVALID' })
    return (error as CordilleraError).message
  }
  throw new Error('it was accepted')
}

describe('precedence', () => {
  const flags = { logLevel: 'debug' }
  const environment = { CORDILLERA_LOG_LEVEL: 'warn', HOME: '/' }
  const file = { logLevel: 'error' }

  it('goes from flag to variable to file to default', () => {
    expect(resolve(startSettings, { flags, environment, file }).logLevel).toBe('debug')
    expect(resolve(startSettings, { environment, file }).logLevel).toBe('warn')
    expect(resolve(startSettings, { file }).logLevel).toBe('error')
    expect(resolve(startSettings, {}).logLevel).toBe('info')
  })

  it('holds for every setting', () => {
    const values: Record<string, [string, unknown]> = {
      data: ['/x', '/x'],
      http: ['127.0.0.1:1', { host: '127.0.0.1', port: 1 }],
      httpHost: ['db.example, b.example', ['db.example', 'b.example']],
      etcd: ['127.0.0.1:4', { host: '127.0.0.1', port: 4 }],
      peer: ['[::1]:2', { host: '::1', port: 2 }],
      advertise: ['localhost:3', { host: 'localhost', port: 3 }],
      tlsDir: ['/certs', '/certs'],
      auditWrites: ['true', true],
      insecure: ['true', true],
      init: ['true', true],
      initialNodes: ['3', 3],
      initialRanges: ['1000', 1000],
      join: [
        'a:1,b:2',
        [
          { host: 'a', port: 1 },
          { host: 'b', port: 2 },
        ],
      ],
      locality: ['region=a,zone=b', 'region=a,zone=b'],
      weight: ['0.5', 0.5],
      processes: ['auto', 'auto'],
      diskReserveMiB: ['7', 7],
      drainWaitMs: ['7', 7],
      memoryMiB: ['64', 64],
      compression: ['false', false],
      verifyTables: ['true', true],
      acceptDamage: ['true', true],
      logLevel: ['trace', 'trace'],
    }
    expect(Object.keys(values)).toEqual(Object.keys(startSettings))
    for (const [name, [text, value]] of Object.entries(values)) {
      const variable = `CORDILLERA_${name
        .replace('MiB', 'Mib')
        .replace(/[A-Z]/g, (c) => `_${c}`)
        .toUpperCase()}`
      for (const sources of [
        { flags: { [name.replace('MiB', 'Mib')]: text } },
        { environment: { [variable]: text } },
        { file: { [name]: text } },
      ]) {
        expect(resolve(startSettings, sources)[name as 'data']).toEqual(value)
      }
    }
  })

  it('accepts numbers, booleans and lists in the file', () => {
    const file = { initialNodes: 3, init: true, join: ['a:1', 'b:2'] }
    expect(resolve(startSettings, { file })).toMatchObject({ initialNodes: 3, init: true })
    expect(resolve(startSettings, { file }).join).toHaveLength(2)
  })

  it('accepts a boolean flag without a value', () => {
    expect(resolve(startSettings, { flags: { init: true } }).init).toBe(true)
  })
})

describe('white space around a variable', () => {
  const withData = (text: string) => () => resolve(startSettings, { environment: { CORDILLERA_DATA: text } })

  it.each([
    ['data\r', 'carriage return'],
    ['/srv\r/data', 'carriage return'],
    ['data\n', 'line feed'],
    ['data ', 'space'],
    [' data', 'space'],
    ['\ufeffdata', 'character U+FEFF'],
  ])('is refused in the path %j', (text, name) => {
    expect(refusal(withData(text))).toContain(`CORDILLERA_DATA has a stray ${name}`)
    expect(refusal(withData(text))).not.toContain('rename')
  })

  it.skipIf(process.platform === 'win32')('is refused with a warning if the path exists', () => {
    const clean = mkdtempSync(join(tmpdir(), 'cordillera-stray-'))
    renameSync(clean, `${clean}\r`)
    onTestFinished(() => rmSync(`${clean}\r`, { recursive: true }))
    expect(refusal(withData(`${clean}\r`))).toContain('may hold your data, so rename it first')
  })

  it('is dropped from other values, and a space within a path stays', () => {
    const environment = { CORDILLERA_INIT: 'true\r', CORDILLERA_LOG_LEVEL: 'warn ', CORDILLERA_DATA: 'my data' }
    expect(resolve(startSettings, { environment })).toMatchObject({ init: true, logLevel: 'warn', data: 'my data' })
  })
})

describe('an unknown setting', () => {
  it('is refused with a hint', () => {
    expect(refusal(() => resolve(startSettings, { environment: { CORDILLERA_DATTA: 'x' } }))).toContain(
      'CORDILLERA_DATA?',
    )
    expect(refusal(() => resolve(startSettings, { file: { 'initial-nodes': 3 } }))).toContain('initialNodes?')
    expect(refusal(() => resolve(startSettings, { file: { zzzzzzzz: 3 } }))).toContain('--help')
    expect(refusal(() => resolve(startSettings, { file: { config: 'x' } }))).toContain('config')
  })

  it('is ignored if it belongs to another command or to Kubernetes', () => {
    const environment = {
      CORDILLERA_CONFIG: 'x',
      CORDILLERA_DATA: '/x',
      CORDILLERA_PORT: 'tcp://10.0.0.1:7070',
      CORDILLERA_PORT_7070_TCP_ADDR: '10.0.0.1',
      CORDILLERA_SERVICE_HOST: '10.0.0.1',
      CORDILLERA_SERVICE_PORT_HTTP: '7070',
    }
    expect(resolve(clientSettings, { environment }).output).toBe('table')
  })

  it('is matched to the closest known name', () => {
    expect(nearest('intial-nodes', ['initialNodes', 'data'])).toBe('initialNodes')
    expect(nearest('qqqqqq', ['initialNodes', 'data'])).toBeUndefined()
  })
})

describe('validation', () => {
  it('takes units and any letter case from every source', () => {
    const flags = { memoryMib: '2 GiB', processes: 'Auto' }
    const environment = { CORDILLERA_INIT: 'True', CORDILLERA_LOG_LEVEL: 'DEBUG' }
    expect(resolve(startSettings, { flags, environment, file: { drainWaitMs: '1m30s' } })).toMatchObject({
      memoryMiB: 2_048,
      processes: 'auto',
      init: true,
      logLevel: 'debug',
      drainWaitMs: 90_000,
    })
  })

  it.each([
    ['data', '~/data'],
    ['data', 'file:///data'],
    ['initialNodes', '0'],
    ['initialNodes', '1.5'],
    ['initialRanges', '999999'],
    ['http', '7070'],
    ['http', 'host:99999'],
    ['http', 'http://host:1'],
    ['join', 'a:1,,b:2'],
    ['locality', 'zone'],
    ['weight', '0'],
    ['weight', '101'],
    ['weight', 'half'],
    ['logLevel', 'loud'],
    ['init', 'maybe'],
    ['data', ''],
  ])('rejects %s=%s and names its source', (name, text) => {
    const flag = name.replace(/[A-Z]/g, (c) => `-${c.toLowerCase()}`)
    expect(refusal(() => resolve(startSettings, { flags: { [name]: text } }))).toContain(`--${flag} must be `)
    expect(refusal(() => resolve(startSettings, { file: { [name]: text } }))).toContain(
      `"${name}" in the configuration`,
    )
  })

  it('rejects values of the wrong JSON type', () => {
    expect(refusal(() => resolve(startSettings, { file: { join: [1, 2] } }))).toContain('"join"')
    expect(refusal(() => resolve(startSettings, { file: { http: { host: 'a' } } }))).toContain('"http"')
  })

  it.each(['127.0.0.1:7070', 'http://127.0.0.1:7070', 'http://127.0.0.1:7070/'])('%s is an endpoint', (endpoint) => {
    expect(resolve(clientSettings, { flags: { endpoint } }).endpoint).toBe('http://127.0.0.1:7070')
  })

  it.each([
    ...['ftp://x', 'http://', ''],
    ...['http://h/foo', 'h:7070/foo/', 'http://h?a=b', 'http://h#a', 'http://a:b@h'],
  ])('%j is not an endpoint', (endpoint) => {
    expect(refusal(() => resolve(clientSettings, { flags: { endpoint } }))).toContain('--endpoint')
  })
})

describe('start', () => {
  const config = (flags: SettingSources['flags']) => startConfigOf(resolve(startSettings, { flags }))

  it('bootstraps a cluster, joins one, or does neither', () => {
    expect(config({ data: '/d', init: true }).bootstrap).toEqual({
      kind: 'init',
      nodes: 1,
      ranges: 1,
      evidence: 'none',
      listenMs: 0,
      addresses: [],
    })
    expect(config({ data: '/d', join: '[::1]:7100,b:2' }).bootstrap).toEqual({
      kind: 'join',
      addresses: ['[::1]:7100', 'b:2'],
    })
    expect(config({ data: '/d' })).toMatchObject({ bootstrap: { kind: 'none' }, advertise: { port: 7100 } })
    const named = config({ data: '/d', http: 'a.example:7070', httpHost: 'b.example', insecure: true })
    expect(named.httpHostNames).toEqual(['b.example', 'a.example', '127.0.0.1'])
    expect(config({ data: 'd' }).dataPath).toMatch(/^\/.*\/d$/)
    expect(config({ data: '/d', advertise: '10.0.0.1:7100', tlsDir: '/s' }).tlsPath).toBe('/s')
  })

  it('chooses the bootstrap node from a list that names this node too', () => {
    const join = 'n2:7100,n1:7100,n3:7100'
    const at = (host: string) =>
      config({ data: '/d', join, advertise: `${host}:7100`, tlsDir: '/s', initialRanges: '4' }).bootstrap
    expect(at('n1')).toEqual({
      kind: 'init',
      nodes: 3,
      ranges: 4,
      evidence: 'list',
      listenMs: 4_000,
      addresses: ['n2:7100', 'n3:7100'],
    })
    expect(at('n2')).toEqual({ kind: 'join', addresses: ['n1:7100', 'n3:7100'] })
  })

  it('advertises a wildcard HTTP address under the name of the node', () => {
    const flags = { data: '/d', advertise: 'n1:7100', tlsDir: '/s' }
    expect(advertised({ host: '0.0.0.0', port: 80 }, config(flags))).toBe('n1:80')
    expect(advertised({ host: '10.0.0.1', port: 80 }, config(flags))).toBe('10.0.0.1:80')
  })

  it('requires evidence beyond loopback, except with --initial-nodes 1', () => {
    const flags = { data: '/d', init: true, advertise: 'n1:7100', tlsDir: '/s' }
    expect(config(flags).bootstrap).toMatchObject({ nodes: 1, evidence: 'others' })
    expect(config({ ...flags, initialNodes: '3' }).bootstrap).toMatchObject({ nodes: 3, evidence: 'others' })
    expect(config({ ...flags, initialNodes: '1' }).bootstrap).toMatchObject({ nodes: 1, evidence: 'none' })
  })

  it.each([
    ['--data', {}],
    ['--init', { data: '/d', join: '127.0.0.1:7100' }],
    ['--init', { data: '/d', join: 'a:1', initialRanges: '3' }],
    ['--init', { data: '/d', init: true, join: 'a:1' }],
    ['--init', { data: '/d', initialNodes: '3' }],
    ['--advertise', { data: '/d', peer: '0.0.0.0:7100', tlsDir: '/s' }],
    ['not both', { data: '/d', tlsDir: '/s', insecure: true }],
    ['--tls-dir', { data: '/d', http: '0.0.0.0:7070' }],
    ['--tls-dir', { data: '/d', etcd: '0.0.0.0:2379' }],
    ['a fixed port', { data: '/d', etcd: '127.0.0.1:0' }],
    ['--tls-dir', { data: '/d', http: '[::]:7070' }],
    ['--tls-dir', { data: '/d', peer: '127.evil.example:7100' }],
    ['set --tls-dir to certs/node', { data: '/d', peer: '0.0.0.0:7100', advertise: '127.0.0.1:7100' }],
    ['cert create certs --host 10.0.0.1', { data: '/d', advertise: '10.0.0.1:7100' }],
  ])('mentions %s if the settings are incomplete or contradictory', (word, flags) => {
    expect(refusal(() => config(flags))).toContain(word)
  })
})
