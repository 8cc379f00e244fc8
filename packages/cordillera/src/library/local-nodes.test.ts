import { mkdtemp, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { useNode } from './local-nodes.js'
import { startStandaloneNode } from './standalone-node.js'

const request = { createIfMissing: true, sharedWith: 'thread', start: startStandaloneNode } as const

it('starts a new node for a user that arrives while the old one stops', async () => {
  const location = await mkdtemp(join(tmpdir(), 'cordillera-nodes-'))
  try {
    const first = await useNode(location, request)
    const leaving = first.release()
    const second = await useNode(location, request)
    await leaving
    const { node, clock } = second.backend
    const error = await new Promise((resolve) => node.router.get('a\x00k', clock.now() + 5_000, resolve))
    expect(error).toBeUndefined()
    await second.release()
  } finally {
    await rm(location, { recursive: true, force: true })
  }
})

it('shares one node between a directory and a symbolic link to it', async () => {
  const root = await mkdtemp(join(tmpdir(), 'cordillera-nodes-'))
  try {
    await symlink(root, join(root, 'link'), 'junction')
    const first = await useNode(join(root, 'link', 'data'), request)
    const second = await useNode(join(root, 'data'), request)
    expect(second.backend === first.backend).toBe(true)
    await first.release()
    await second.release()
  } finally {
    await rm(root, { recursive: true, force: true })
  }
})
