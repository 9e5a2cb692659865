package testenv

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"time"
)

// JavaSignature returns the extra data with which a Java transaction manager at the address ip would register now.
func JavaSignature(accessKey, secretKey, group, ip string) string {
	now := time.Now()
	text := fmt.Sprintf("%s,%s,%d", group, ip, now.UnixMilli())
	digest := []byte("aliyun_v4" + secretKey)
	for _, part := range []string{now.UTC().Format("20060102"), "cn-beijing", "seata", "aliyun_v4_request", text} {
		mac := hmac.New(sha256.New, digest)
		mac.Write([]byte(part))
		digest = mac.Sum(nil)
	}
	return fmt.Sprintf("ak=%s\ndigest=%s\ntimestamp=%d\nauthVersion=V4\nip=%s\n", accessKey, base64.StdEncoding.EncodeToString(digest), now.UnixMilli(), ip)
}
