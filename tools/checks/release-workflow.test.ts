import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { parse } from 'yaml'

interface Job {
  steps: { uses?: string; run?: string; with?: Record<string, unknown> }[]
  needs?: string[]
  permissions?: unknown
  environment?: unknown
}

interface Workflow {
  permissions: unknown
  jobs: { [name: string]: Job; pack: Job; publish: Job }
}

const workflow: Workflow = parse(readFileSync(new URL('../../.github/workflows/release.yml', import.meta.url), 'utf8'))
const { jobs } = workflow

const valuesOf = (job: Job, field: 'uses' | 'run') => job.steps.flatMap((step) => step[field] ?? [])

it('a release names every action by its commit hash', () => {
  const actions = Object.values(jobs).flatMap((job) => valuesOf(job, 'uses'))
  expect(actions.filter((action) => !/@[0-9a-f]{40}$/.test(action))).toEqual([])
})

it('only one job may publish, and it runs nothing from the repository or its dependencies', () => {
  expect(workflow.permissions).toEqual({ contents: 'read' })
  expect(Object.keys(jobs).filter((name) => jobs[name]!.permissions || jobs[name]!.environment)).toEqual(['publish'])
  expect(jobs.publish.needs).toEqual(['test', 'pack'])
  expect(valuesOf(jobs.publish, 'run')).toEqual([
    'sha256sum --check --strict <<< "$SHA256"',
    'npm publish ./download/cordillera.tgz --ignore-scripts',
  ])
})

it('the published file is built from the lockfile alone', () => {
  const commands = valuesOf(jobs.pack, 'run').filter((command) => /\b(npm|npx|node|bash|curl)\b/.test(command))
  expect(commands).toEqual(['npm ci --ignore-scripts', 'npm pack --workspace cordillera'])
})

it('the jobs that pack and publish use no cache, which setup-node would turn on by itself', () => {
  for (const job of [jobs.pack, jobs.publish]) {
    expect(JSON.stringify(job).match(/[\w-]*cache/g)).toEqual(['package-manager-cache'])
    const setup = job.steps.find(({ uses }) => uses?.startsWith('actions/setup-node@'))
    expect(setup?.with?.['package-manager-cache']).toBe(false)
  }
})
