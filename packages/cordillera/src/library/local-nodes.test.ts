import { mkdtempDisposable, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { useNode } from './local-nodes.js'
import { startStandaloneNode } from './standalone-node.js'

const request = { createIfMissing: true, sharedWith: 'thread', start: startStandaloneNode } as const

it('starts a new node for a user that arrives while the old one stops', async () => {
  await using location = await mkdtempDisposable(join(tmpdir(), 'cordillera-nodes-'))
  const first = await useNode(location.path, request)
  const leaving = first.release()
  const second = await useNode(location.path, request)
  await leaving
  const { node, clock } = second.backend
  const error = await new Promise((resolve) => node.router.get('a\x00k', clock.now() + 5_000, resolve))
  expect(error).toBeUndefined()
  await second.release()
})

it('shares one node between a directory and a symbolic link to it', async () => {
  await using root = await mkdtempDisposable(join(tmpdir(), 'cordillera-nodes-'))
  await symlink(root.path, join(root.path, 'link'), 'junction')
  const first = await useNode(join(root.path, 'link', 'data'), request)
  const second = await useNode(join(root.path, 'data'), request)
  expect(second.backend === first.backend).toBe(true)
  await first.release()
  await second.release()
})
