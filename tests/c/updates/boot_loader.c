/* A boot loader for firmware.c, in the current directory. It starts the program in the file `slot0` or `slot1` again and again,
 * and tells it by its arguments which one runs, whether on trial, and why.
 *
 * The file `confirmed` has the slot that starts. The file `trial` makes the other one start once, or with the file `no-rollback` for
 * ever. SIGKILL is a power cut, and SIGALRM the watchdog. */
#define _DEFAULT_SOURCE
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include "files.h"
#include "lictor.h"

static int reset_after(int status) {
    if (WIFEXITED(status)) return WEXITSTATUS(status);
    if (WTERMSIG(status) == SIGALRM) return LICTOR_RESET_WATCHDOG;
    if (WTERMSIG(status) != SIGKILL) return LICTOR_RESET_SOFTWARE;
    unlink("ram");
    return LICTOR_RESET_POWER_ON;
}

int main(void) {
    for (int reset = LICTOR_RESET_POWER_ON;;) {
        char slot[2] = "0", path[8], reason[4];
        read_file("confirmed", slot, 1);
        int is_on_trial = unlink("trial") == 0;
        slot[0] = (char)(slot[0] ^ is_on_trial);
        if (is_on_trial && exists("no-rollback")) is_on_trial = !replace_file("confirmed", slot, 1);
        snprintf(path, sizeof path, "./slot%s", slot);
        snprintf(reason, sizeof reason, "%d", reset);

        const pid_t firmware = fork();
        if (firmware == 0) {
            prctl(PR_SET_PDEATHSIG, SIGKILL);
            execl(path, path, slot, is_on_trial ? "1" : "0", reason, (char *)NULL);
            _exit(LICTOR_RESET_UNKNOWN);
        }
        int status;
        if (waitpid(firmware, &status, 0) < 0) return 1;
        reset = reset_after(status);
        if (reset == LICTOR_RESET_UNKNOWN) return printf("slot %s does not start\n", slot), 1;
    }
}
