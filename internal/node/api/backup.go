package api

import (
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/backupctl"
)

// backup sends the piece of a file from pooled memory. sendfile would save a copy, but the session
// could then not check after the read that the log was not truncated, nor report a read error.
func (h *Handlers) backup(c *server.Call, req backupctl.Request) server.Pending {
	ctx := server.ContextUntil(c.PrepareToBlock())
	if req.Op != backupctl.OpRead {
		return respondNow(adminop.Backup.Response(h.Backups.Serve(ctx, req, nil /* buf */), nil), c.Version)
	}
	buf := server.BorrowBuffer(backupsession.ReadBytesMax)
	resp := h.Backups.Serve(ctx, req, buf)
	piece := buf[:len(resp.Data)].Region()
	if piece.Len == 0 { // the kernel would hold the response back, and wait for the region
		piece.Release()
		return respondNow(adminop.Backup.Response(resp, nil), c.Version)
	}
	resp.Data = nil
	carrier := adminop.Backup.Response(resp, nil)
	carrier.SetVersion(c.Version)
	return server.Now(func(r *server.Reply) {
		encodeResponse(r, carrier)
		r.Buf = adminop.AnnouncePayload(r.Buf, piece.Len)
		r.SpliceAt(len(r.Buf), piece)
	})
}

// describeBackup has the start of a backup and the export of the metadata audited, but not each read.
func describeBackup(req backupctl.Request) string {
	if req.Op != backupctl.OpOpen && req.Op != backupctl.OpMetadata {
		return ""
	}
	return "back up the cluster: " + string(req.Op)
}
