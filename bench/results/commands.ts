/** The commands whose figures the documents cite, most important first. */
export const COMMANDS = [
  'ycsb',
  'etcd --via http',
  'embedded --only put --values random',
  'etcd --via client,http',
  'etcd --via grpc',
  'embedded --only put,batch,get,iterate --values random',
  'embedded --only start,memory,disk --entries 1000000',
  'failover --kills 10',
  'ranges',
  'scale-out --cases put',
  'scale-out --cases get',
  'scale-out --cases put-9',
  'scale-out --cases new-keys',
  'scale-out --cpu --cases put',
  'scale-out --cpu --cases put-64',
  'scale-out --cpu --cases put-256',
]
