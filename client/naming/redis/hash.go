package redis

import (
	"context"

	goredis "github.com/redis/go-redis/v9"
)

// This file supports the registry format of Seata up to 1.4.2. Newer versions, and
// Qiao, give each coordinator node a separate Redis key that expires. The old
// versions instead store a cluster in one hash, which has the same name as the
// cluster's pub/sub channel and one field for each node. A Qiao node writes both, so
// that old Java clients find it. Errors on the hash are never fatal, because a Redis
// user's ACL may cover only the nodes' keys.

// mirroredMarker is the value of a hash field that a Qiao node has written in addition to its key. Hash fields do not expire,
// so the other nodes remove a mirrored field once its key is gone.
const mirroredMarker = "qiao"

// removeOrphan deletes a mirrored field whose key has expired, and publishes the
// node's unregister message. KEYS holds the hash and the node's key, and ARGV holds
// the field and mirroredMarker.
var removeOrphan = goredis.NewScript(`
if redis.call('EXISTS', KEYS[2]) == 0 and redis.call('HGET', KEYS[1], ARGV[1]) == ARGV[2] then
	redis.call('HDEL', KEYS[1], ARGV[1])
	redis.call('PUBLISH', KEYS[1], ARGV[1] .. '-unregister')
end
return 0`)

// mirrorToHash adds a node to the hash, and removes the nodes that have died.
func (r *Registry) mirrorToHash(ctx context.Context, entry string) error {
	if err := r.client.HSet(ctx, r.channel, entry, mirroredMarker).Err(); err != nil {
		return err
	}
	fields, err := r.client.HGetAll(ctx, r.channel).Result()
	if err != nil {
		return err
	}
	for other, value := range fields {
		if other == entry || value != mirroredMarker {
			continue
		}
		if err := removeOrphan.Run(ctx, r.client, []string{r.channel, r.prefix + other}, other, mirroredMarker).Err(); err != nil {
			return err
		}
	}
	return nil
}

// hashEntries returns the nodes that Java servers have written to the hash. It omits the mirrored fields.
func (r *Registry) hashEntries(ctx context.Context) (entries []string) {
	for entry, value := range r.client.HGetAll(ctx, r.channel).Val() {
		if value != mirroredMarker {
			entries = append(entries, entry)
		}
	}
	return entries
}
