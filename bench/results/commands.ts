/** The commands whose figures `RESULTS.md` has. A lead counts only if a second run shows it too. */
export const COMMANDS = [
  'ycsb --only A,C,F,E,transfer,hot-transfer --seconds 2 --warmup-calls 50000 --warmup-limit 20',
  'ycsb --only A,C,F --warmup-limit 20',
  'ycsb --metering',
  'etcd --via http --ranges 64',
  'etcd --via http --ranges 64',
  'etcd --via grpc --only compare-and-put,put,get',
  'embedded --only put,batch,get,iterate --values random',
  'embedded --only put,get --values random',
  'embedded --only indexed',
  'embedded --only indexed',
  'embedded --only start,memory,disk --entries 1000000',
  'peers --seconds 0.7 --warmup 3',
  'peers --keys 640000 --text 1000 --only scan,get --callers 64 --seconds 0.7 --warmup 3',
  'ranges --puts-only --ranges 1,32,2000,10000',
  'scale-out --cases put,get,new-keys',
  'failover --kills 10',
]
