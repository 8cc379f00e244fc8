import { expect, test } from 'vitest'
import { accessMisses, filesWith } from './access-misses.mjs'

const log = `v8-version,11,3
LoadIC,0x1,500,1,7,0,1,0xa,start,,
LoadIC,0x1,2000,1,7,N,N,0xa,start,,
StoreIC,0x2,2100,2,3,N,N,0xb,end,,LookupForWrite said 'false'
LoadIC,0x1,2200,1,7,N,N,0xc,start,,`

test('counts misses per site after the warm-up, and finds the candidate files', () => {
  const misses = accessMisses(log, 1_000)
  expect(misses).toEqual([
    { line: 1, column: 7, property: 'start', count: 2 },
    { line: 2, column: 3, property: 'end', count: 1 },
  ])
  const sources = new Map([
    ['a.js', ['range.start']],
    ['b.js', ['const other = range.start']],
    ['c.js', []],
  ])
  expect(filesWith(misses[0], sources)).toEqual(['a.js'])
})
