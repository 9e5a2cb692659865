package redis

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	goredis "github.com/redis/go-redis/v9"

	"github.com/qiao-tx/qiao/storage/archive"
)

// Archive returns the store for the history of finished transactions, which is kept in the same Redis.
func (s *Store) Archive() archive.Store {
	return &archiveStore{server: s.server, index: s.keys.historyIndex(), content: s.keys.history()}
}

// archiveStore implements archive.Store with two keys. index is a sorted set with
// one entry for each block, a group of encoded history records. content is a hash
// with each block's data and its Bloom filter of search terms.
type archiveStore struct {
	server         *server
	index, content string
}

// indexEntry encodes a block's metadata as a member of the index. The entry starts with the zero-padded id, so the
// entries sort by id.
func indexEntry(b *archive.Block) string {
	return fmt.Sprintf("%s %d %d %d", member(b.ID), b.First, b.Class, b.Bytes)
}

func dataField(id int64) string   { return "d" + member(id) }
func filterField(id int64) string { return "f" + member(id) }

func (a *archiveStore) Put(ctx context.Context, b *archive.Block) error {
	return a.server.withRetry(ctx, func(c *goredis.Client) error {
		// The index entry is written first and deleted last, so a failure never leaves content that the index does not
		// list.
		if err := c.ZAdd(ctx, a.index, goredis.Z{Member: indexEntry(b)}).Err(); err != nil {
			return err
		}
		return c.HSet(ctx, a.content, dataField(b.ID), b.Data, filterField(b.ID), []byte(b.Filter)).Err()
	})
}

func (a *archiveStore) List(ctx context.Context, r archive.Range) (list []archive.Block, err error) {
	err = a.server.withRetry(ctx, func(c *goredis.Client) error {
		list, err = a.readIndex(ctx, c, r)
		if err != nil {
			return err
		}
		if r.Term == 0 || len(list) == 0 {
			return nil // no filters are needed
		}
		fields := make([]string, len(list))
		for i := range list {
			fields[i] = filterField(list[i].ID)
		}
		filters, err := c.HMGet(ctx, a.content, fields...).Result()
		for i, filter := range filters {
			text, _ := filter.(string) // nil if the block is being written or deleted
			list[i].Filter = archive.Filter(text)
		}
		return err
	})
	return list, err
}

// readIndex returns the metadata of up to r.Limit blocks in the range r, highest id first.
func (a *archiveStore) readIndex(ctx context.Context, c *goredis.Client, r archive.Range) (list []archive.Block, err error) {
	before := member(r.Before)
	for {
		entries, err := c.ZRangeArgs(ctx, goredis.ZRangeArgs{
			Key: a.index, ByLex: true, Rev: true, Start: "(" + before, Stop: "-", Count: int64(r.Limit),
		}).Result()
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			before = entry // the next page continues below this entry
			var b archive.Block
			_, err := fmt.Sscanf(entry, "%d %d %d %d", &b.ID, &b.First, &b.Class, &b.Bytes)
			if err == nil && b.First <= r.Until {
				list = append(list, b)
			}
		}
		if len(list) >= r.Limit || len(entries) < r.Limit {
			return list[:min(len(list), r.Limit)], nil
		}
	}
}

func (a *archiveStore) Read(ctx context.Context, id int64) (data []byte, err error) {
	err = a.server.withRetry(ctx, func(c *goredis.Client) error {
		data, err = c.HGet(ctx, a.content, dataField(id)).Bytes()
		if errors.Is(err, goredis.Nil) {
			data = nil
			err = nil
		}
		return err
	})
	return data, err
}

func (a *archiveStore) Delete(ctx context.Context, list []archive.Block) error {
	var fields []string
	var entries []any
	for i := range list {
		fields = append(fields, dataField(list[i].ID), filterField(list[i].ID))
		entries = append(entries, indexEntry(&list[i]))
	}
	return a.server.withRetry(ctx, func(c *goredis.Client) error {
		if err := c.HDel(ctx, a.content, fields...).Err(); err != nil {
			return err
		}
		return c.ZRem(ctx, a.index, entries...).Err()
	})
}

// Spare returns how many more bytes the history may use. It keeps half of maxmemory free for transactions.
func (a *archiveStore) Spare(ctx context.Context) (spare int64, err error) {
	spare = archive.Unlimited
	err = a.server.withRetry(ctx, func(c *goredis.Client) error {
		text, err := c.Info(ctx, "memory").Result()
		info := infoFields(text)
		used, _ := strconv.ParseInt(info["used_memory"], 10, 64)
		if limit, _ := strconv.ParseInt(info["maxmemory"], 10, 64); limit > 0 {
			spare = limit/2 - used
		}
		return err
	})
	return spare, err
}

func (a *archiveStore) Close() error { return nil }
