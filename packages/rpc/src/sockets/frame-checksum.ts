import { crc32 } from 'node:zlib'
import { asBuffer, CordilleraError } from '@cordillera/base'
import { FRAME_BYTES_MAX, FRAME_ROOM_BYTES } from '../record.js'

/** Adds a CRC-32, because TCP's checksum lets one in 65,536 damaged segments through. */
export function sealFrame(frame: Uint8Array): void {
  const buffer = asBuffer(frame)
  buffer.writeUInt32LE(crc32(buffer.subarray(FRAME_ROOM_BYTES)), 0)
}

export function checkFrame(frame: Buffer): void {
  if (frame.length < FRAME_ROOM_BYTES || frame.length > FRAME_BYTES_MAX) {
    throw new CordilleraError('CORRUPT', { detail: `a frame of ${frame.length} bytes` })
  }
  if (crc32(frame.subarray(FRAME_ROOM_BYTES)) !== frame.readUInt32LE(0)) {
    throw new CordilleraError('CORRUPT', { detail: 'the checksum of a frame does not match' })
  }
}
