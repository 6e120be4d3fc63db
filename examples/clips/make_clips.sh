#!/bin/sh
# Generates three short test videos with ffmpeg, as inputs for a batch conversion.
#   meshwit each ffmpeg -loglevel error -y -i "{}" -crf 28 "{.}.mp4" ::: *.mov
set -e
for pattern in rgbtestsrc smptebars testsrc; do
    ffmpeg -loglevel error -y -f lavfi -i "$pattern=duration=1" -c:v mjpeg "$pattern.mov"
done
