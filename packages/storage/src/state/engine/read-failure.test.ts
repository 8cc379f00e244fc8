import { expect, it } from 'vitest'
import { readFailure } from './read-failure.js'

it.each([
  ['Too many open files', 'UNAVAILABLE'],
  ['Too many open files in system', 'UNAVAILABLE'],
  ['Cannot allocate memory', 'UNAVAILABLE'],
  // These two are the words of musl, the C library of Alpine Linux.
  ['No file descriptors available', 'UNAVAILABLE'],
  ['Out of memory', 'UNAVAILABLE'],
  ['Interrupted system call', 'UNAVAILABLE'],
  ['Stale file handle', 'UNAVAILABLE'],
  ['Stale NFS file handle', 'UNAVAILABLE'],
  ['Input/output error', 'STATE_DAMAGED'],
])('a read that fails with "%s" reports %s', (text, code) => {
  expect(readFailure(new Error(`IO error: state/000005.ldb: ${text}`))).toMatchObject({ code })
})
