// The device of the emulated disk. emulated_disk.py builds and runs it.
//
//     emulated_disk FILE BYTES WRITE_US READ_US
//
// Mounts BYTES of memory over the regular file FILE, and serves them until FILE is unmounted. A write is answered
// WRITE_US microseconds after it arrived, and a read after READ_US, whatever their sizes. Syncs are answered at once.

#define _GNU_SOURCE
#define FUSE_USE_VERSION 312

#include <err.h>
#include <errno.h>
#include <fuse_lowlevel.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

// So many requests are served at the same time.
enum { QUEUE_DEPTH = 64 };

struct device {
    int memory;
    off_t bytes;
    long write_ns;
    long read_ns;
};

static struct timespec after(long nanoseconds) {
    struct timespec due;
    clock_gettime(CLOCK_MONOTONIC, &due);
    due.tv_nsec += nanoseconds;
    due.tv_sec += due.tv_nsec / 1000000000;
    due.tv_nsec %= 1000000000;
    return due;
}

static void sleep_until(struct timespec due) {
    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, NULL) == EINTR) {
    }
}

static void on_init(void *device, struct fuse_conn_info *connection) {
    (void)device;
    connection->max_background = connection->congestion_threshold = QUEUE_DEPTH;
}

static void on_getattr(fuse_req_t request, fuse_ino_t inode, struct fuse_file_info *file) {
    (void)file;
    const struct device *device = fuse_req_userdata(request);
    struct stat status = {.st_ino = inode, .st_mode = S_IFREG | S_IRUSR | S_IWUSR, .st_size = device->bytes};
    status.st_nlink = 1;
    fuse_reply_attr(request, &status, 3600);
}

static void on_read(fuse_req_t request, fuse_ino_t inode, size_t size, off_t offset, struct fuse_file_info *file) {
    (void)inode, (void)file;
    const struct device *device = fuse_req_userdata(request);
    if (device->read_ns) sleep_until(after(device->read_ns));
    struct fuse_bufvec source = FUSE_BUFVEC_INIT(size);
    source.buf[0].flags = FUSE_BUF_IS_FD | FUSE_BUF_FD_SEEK;
    source.buf[0].fd = device->memory;
    source.buf[0].pos = offset;
    fuse_reply_data(request, &source, FUSE_BUF_NO_SPLICE);
}

static void on_write(fuse_req_t request, fuse_ino_t inode, const char *data, size_t size, off_t offset,
                     struct fuse_file_info *file) {
    (void)inode, (void)file;
    const struct device *device = fuse_req_userdata(request);
    struct timespec due = after(device->write_ns);
    ssize_t written = pwrite(device->memory, data, size, offset);
    if (written < 0) {
        fuse_reply_err(request, errno);
        return;
    }
    sleep_until(due);
    fuse_reply_write(request, written);
}

int main(int count, char **arguments) {
    if (count != 5) errx(2, "usage: emulated_disk FILE BYTES WRITE_US READ_US");
    struct device device = {
        .memory = memfd_create("emulated-disk", 0),
        .bytes = atoll(arguments[2]),
        .write_ns = 1000 * atol(arguments[3]),
        .read_ns = 1000 * atol(arguments[4]),
    };
    if (device.memory < 0 || ftruncate(device.memory, device.bytes)) err(1, "cannot create the device's memory");
    // By default, the kernel may extend each sleep by 50 microseconds.
    prctl(PR_SET_TIMERSLACK, 1);

    const struct fuse_lowlevel_ops handlers = {
        .init = on_init, .getattr = on_getattr, .read = on_read, .write = on_write};
    struct fuse_args options = FUSE_ARGS_INIT(1, arguments);
    struct fuse_session *session = fuse_session_new(&options, &handlers, sizeof handlers, &device);
    if (!session || fuse_session_mount(session, arguments[1])) errx(1, "cannot mount %s", arguments[1]);

    struct fuse_loop_config *threads = fuse_loop_cfg_create();
    fuse_loop_cfg_set_max_threads(threads, QUEUE_DEPTH);
    return fuse_session_loop_mt(session, threads) != 0;
}
