import { ManualClock } from '@cordillera/base/testing'
import { beforeEach, expect, test } from 'vitest'
import { DnsCache, type LookUpResult } from './dns-cache.js'

let clock: ManualClock
let names: DnsCache<string>
let running: { host: string; end: (result: LookUpResult<string>) => void }[]
let got: string[]
let warnings: string[]

beforeEach(() => {
  clock = new ManualClock()
  running = []
  got = []
  warnings = []
  names = new DnsCache({
    clock,
    lookUp: (host, end) => running.push({ host, end }),
    warn: (event, { host }) => warnings.push(`${event} ${host}`),
  })
})

const resolve = (host: string) =>
  names.resolve(host, (result) => got.push('answer' in result ? result.answer : String(result.error.code)))
const answer = (address: string) => running.shift()!.end({ answer: address })
const fail = (code: string) => running.shift()!.end({ error: Object.assign(new Error(code), { code }) })

test('a prompt answer replaces the last known one', () => {
  for (const address of ['old', 'new']) {
    resolve('a')
    clock.advance(20)
    answer(address)
  }
  expect([got, warnings, names.slowLookUp]).toEqual([['old', 'new'], [], undefined])
})

test('an answer that comes after its dial has ended serves the next dial', () => {
  const cancel = resolve('a')
  clock.advance(2_000)
  cancel()
  expect(names.slowLookUp).toMatchObject({ host: 'a', tookMs: 2_000 })
  clock.advance(3_000)
  answer('late')
  resolve('a')
  clock.advance(250)
  expect([got, warnings]).toEqual([['late'], ['dns-lookup-slow a']])
  answer('moved')
  expect([got, names.slowLookUp]).toEqual([['late'], undefined])
})

test('the last known address outlasts a failed name server, but not a deleted name', () => {
  resolve('a')
  answer('known')
  resolve('a')
  fail('EAI_AGAIN')
  expect(names.slowLookUp).toMatchObject({ error: 'EAI_AGAIN' })
  resolve('a')
  fail('ENOTFOUND')
  expect([got, names.slowLookUp]).toEqual([['known', 'known', 'ENOTFOUND'], undefined])
})

test('one look-up runs at a time, dials share it, and new names go first', () => {
  resolve('failing')
  fail('EAI_AGAIN')
  for (const host of ['a', 'a', 'failing', 'b', 'b']) resolve(host)
  const order: string[] = []
  while (running.length > 0) {
    expect(running).toHaveLength(1)
    order.push(running[0]!.host)
    answer(running[0]!.host)
  }
  expect(order).toEqual(['a', 'b', 'failing'])
  expect(got).toEqual(['EAI_AGAIN', 'a', 'a', 'b', 'b', 'failing'])
})
