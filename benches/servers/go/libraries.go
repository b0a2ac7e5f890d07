//go:build libraries

// `dhow-benches code` adds this file without the line above, to give the server the size of an ordinary application.

package main

import (
	"archive/zip"
	"database/sql"
	"encoding/xml"
	"expvar"
	"go/types"
	"image/jpeg"
	"image/png"
	"log/slog"
	"net/http/httputil"
	_ "net/http/pprof"
	"net/rpc"
	"net/smtp"
)

func init() {
	// The linker keeps what can be reached.
	expvar.Publish("libraries", expvar.Func(func() any {
		return []any{
			zip.NewWriter, sql.Open, xml.Unmarshal, types.Eval, jpeg.Decode, png.Encode, slog.NewJSONHandler,
			httputil.NewSingleHostReverseProxy, rpc.Dial, smtp.SendMail,
		}
	}))
}
