import { readFileSync } from 'node:fs'
import { FINDING_CODES } from '@cordillera/base'
import { expect, it } from 'vitest'

const runbook = readFileSync(new URL('../../../deploy/runbook.md', import.meta.url), 'utf8')
const sections = Array.from(runbook.matchAll(/^## ([A-Z_]+)$/gm), ([, code]) => code)

it('has exactly one section for each finding', () => {
  expect([...sections].sort()).toEqual([...FINDING_CODES].sort())
})

it('links only to sections that exist', () => {
  const targets = Array.from(runbook.matchAll(/\]\(#(\w+)\)/g), ([, anchor]) => anchor!.toUpperCase())
  expect(targets).not.toEqual([])
  expect(sections).toEqual(expect.arrayContaining(targets))
})
