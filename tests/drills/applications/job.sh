#!/bin/sh
# A daemon that must never run twice. The kernel keeps its file locked until it has ended.
exec 9>>job.lock
flock --nonblock 9 || echo "$MACHINE" >>job.overlaps
echo "$MACHINE $$" >"job.$MACHINE"
mv "job.$MACHINE" job.holder
exec sleep 86400
