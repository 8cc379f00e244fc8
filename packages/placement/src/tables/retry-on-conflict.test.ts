import { CordilleraError } from '@cordillera/base'
import { expect, it } from 'vitest'
import { retryOnConflict } from './retry-on-conflict.js'

it('a writer that loses every race may try again', async () => {
  const lose = () => Promise.reject(new CordilleraError('VERSION_MISMATCH'))
  await expect(retryOnConflict(lose)).rejects.toMatchObject({ code: 'UNAVAILABLE' })
})
