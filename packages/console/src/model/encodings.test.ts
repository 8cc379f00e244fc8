import { tryShowTuple } from '@cordillera/base'
import { expect, it } from 'vitest'
import { tryMsgpackJson } from './encodings.js'

it.each([
  ['!orders!\x02ada\0!\xc0\0\0\0\0\0\0\0', '!orders! ["ada",2]'],
  ['!\x40\x07\xff\xff\xff\xff\xff\xff', '[-1.5]'],
  ['\x02a\0\xff\xc3\xa9\0\x01\xff\0\0\x26\x27', '["a\\u0000é",{"hex":"ff"},null,false,true]'],
  ['!users!ada', undefined],
  ['!users!u1', undefined],
  ['!shop!!users!u1', undefined],
  ["!flags!'", '!flags! [true]'],
  ['\x02ada', undefined],
  ['\x02\xff\0', undefined],
])('the key %j is the tuple %s', (key, text) => {
  expect(tryShowTuple(key)).toBe(text)
})

it.each([
  ['\x81\xa4city\xa4York', '{"city":"York"}'],
  ['\x92\xd6\x4d\x91\x92\x01\x02\xd5\x53\x91\x03', '[[[1,2]],[3]]'],
  ['\xd6\xff\0\0\0\0', '"1970-01-01T00:00:00.000Z"'],
  ['\x92\xd4\x72\x40\x91\xa1a\0\x40\0', undefined],
  ['text', undefined],
  ['\x81\xa4ci', undefined],
  ['', undefined],
])('the value %j is the MessagePack of %s', (value, json) => {
  expect(tryMsgpackJson(value)).toBe(json)
})
